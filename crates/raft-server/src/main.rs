//! The program `raftd`.
//!
//! Everything else is in the library.

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use mimalloc::MiMalloc;
use raft_server::commands::{Command, check_config, demo, dev, recover, restore, serve};
use raft_server::config::Config;
use raft_server::error_chain::chain;
use raft_server::shutdown::Shutdown;
use raft_server::telemetry::logging;

/// glibc's allocator would keep what a compaction frees until the process ends.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// How long freed memory is kept for reuse, in milliseconds. With the default of a second, one
/// thread would return all that a large compaction frees at once, and stall its requests.
const PURGE_DELAY_MS: std::ffi::c_long = 25;

fn main() -> ExitCode {
    let arguments: Vec<String> =
        std::env::args_os().skip(1).map(|text| text.to_string_lossy().into_owned()).collect();
    let environment: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into()))
        .collect();
    match Command::parse(&arguments, &environment) {
        Ok(Command::Serve(config)) => serve(*config),
        Ok(Command::CheckConfig(findings)) => check_config::run(&findings),
        Ok(Command::Dev(options)) => dev::run(&options),
        Ok(Command::Demo(options)) => demo::run(&options),
        Ok(Command::Restore(options)) => restore::run(&options),
        Ok(Command::Recover(options)) => recover::run(&options),
        Ok(Command::Print(text)) => print(&text),
        Err(error) => {
            for violation in &error.violations {
                // If stderr is closed, the exit status still reports the error.
                _ = writeln!(io::stderr(), "raftd: {violation}");
            }
            ExitCode::FAILURE
        }
    }
}

/// Runs a member until it is stopped.
fn serve(config: Config) -> ExitCode {
    logging::start(config.log_level, config.log_format);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let failed = |error: &dyn std::error::Error, status: u8| {
        tracing::error!("{}", chain(error));
        ExitCode::from(status)
    };
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error, 1),
    };
    runtime.block_on(async {
        let mut shutdown = match Shutdown::listen() {
            Ok(shutdown) => shutdown,
            Err(error) => return failed(&error, 1),
        };
        tokio::spawn(return_freed_memory());
        let stop = async { _ = shutdown.requested().await };
        match serve::serve(config, stop).await {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => failed(&error, error.exit_status()),
        }
    })
}

async fn return_freed_memory() {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, PURGE_DELAY_MS);
    loop {
        tokio::time::sleep(Duration::from_secs(1)).await;
        // The allocator has no thread of its own, so an idle member would never return the last
        // freed memory.
        mimalloc::collect(false);
    }
}

fn print(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
