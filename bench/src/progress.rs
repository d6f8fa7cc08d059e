//! Prints the progress of a measurement.

/// Says it on standard error, where no report is.
#[expect(clippy::print_stderr, reason = "a command line speaks")]
pub(crate) fn say(text: &str) {
    eprintln!("raft-bench: {text}");
}
