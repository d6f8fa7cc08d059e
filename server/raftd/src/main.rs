//! The program `raftd`.
//!
//! Everything else is in the library. This file calls no async function, because the compiler would
//! then generate the code of the whole server a second time.

use std::io::{self, Write as _};
use std::process::ExitCode;

use mimalloc::MiMalloc;
use raftd::commands::{Command, check_config, demo, dev, huge_pages, recover, restore, serve};

/// glibc's allocator would keep what a compaction frees until the process ends, and calling
/// `malloc_trim` would require `unsafe` code. Building jemalloc requires `make`. The library crates
/// leave the choice of allocator to the application.
#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

fn main() -> ExitCode {
    huge_pages::turn_off();
    let arguments: Vec<String> =
        std::env::args_os().skip(1).map(|text| text.to_string_lossy().into_owned()).collect();
    let environment: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, value)| (name.to_string_lossy().into(), value.to_string_lossy().into()))
        .collect();
    match Command::parse(&arguments, &environment) {
        Ok(Command::Serve(config)) => serve::run(*config),
        Ok(Command::CheckConfig(findings)) => check_config::run(&findings),
        Ok(Command::Dev(options)) => dev::run(&options),
        Ok(Command::Demo(options)) => demo::run(&options),
        Ok(Command::Restore(options)) => restore::run(&options),
        Ok(Command::Backup(options)) => restore::drill::run(&options),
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

fn print(text: &str) -> ExitCode {
    match io::stdout().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}
