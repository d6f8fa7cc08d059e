//! Prints the progress of a measurement.

/// Prints to standard error, because standard output is reserved for the report.
#[expect(clippy::print_stderr, reason = "a command line speaks")]
pub(crate) fn log_progress(text: &str) {
    eprintln!("raft-bench: {text}");
}
