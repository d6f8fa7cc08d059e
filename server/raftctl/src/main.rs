//! `raftctl`: reads and writes the store of a cluster and looks after its nodes.
//!
//! It speaks the etcd v3 protocol and prints like etcd's own command line, so scripts move over
//! unchanged. It keeps three promises:
//! * a write is sent at most once: another endpoint is tried only if nothing was sent;
//! * an error names its endpoint and, after a write, whether the write may have been applied;
//! * the exit code distinguishes a refusal by the cluster (1) from an invalid command (2).
//!
//! `args.rs` has the command line, `commands/` a file for each family of commands, `client/` the
//! connections and their failover, and `output/` the formats. A folder imports only those after it.

mod args;
mod backup_file;
mod client;
mod commands;
#[cfg(test)]
mod docs_tests;
mod endpoint;
mod error;
mod input;
mod output;
mod range;
mod server;
mod switches;
mod system;

use std::io::{self, Write as _};
use std::pin::Pin;
use std::process::ExitCode;

use clap::CommandFactory as _;

use crate::args::{Cli, Command};
use crate::client::{Client, User, discovery, password};
use crate::commands::{
    auth, check, completion, elect, kv, leader, lease, lock, maintenance, manual, member, mirror,
    snapshot, txn, usage, wal, watch,
};
use crate::error::CliError;
use crate::output::{Report, eprint_line};

/// One thread is enough: a command waits for one answer, or for one answer per endpoint.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let cli = match Cli::load() {
        Ok(cli) => cli,
        Err(error) => return print_parser_error(&error),
    };
    match run_boxed(cli).await.and_then(|report| print(&report)) {
        Ok(code) => code,
        Err(error) => {
            print_error(&error.to_string());
            ExitCode::from(error.exit_code())
        }
    }
}

/// Hides the type of the future. The compiler would otherwise generate the code of all commands
/// once for each part of tokio that polls it.
#[inline(never)]
fn run_boxed(cli: Cli) -> Pin<Box<dyn Future<Output = Result<Report, CliError>>>> {
    Box::pin(run(cli))
}

async fn run(mut cli: Cli) -> Result<Report, CliError> {
    let format = cli.global.format();
    let user = user_of(&cli)?;
    if let Some(endpoints) = discovery::endpoints(&cli.global).await? {
        cli.global.endpoints = endpoints;
    }
    let client = Client::new(&cli.global, user);
    match cli.command {
        Command::Put(args) => kv::put(&client, format, args, &mut io::stdin().lock()).await,
        Command::Get(args) => kv::get(&client, format, &args).await,
        Command::Del(args) => kv::del(&client, format, &args).await,
        Command::Txn(args) => txn::run(&client, format, &args, &mut io::stdin().lock()).await,
        Command::Compact(args) => kv::compact(&client, format, &args).await,
        Command::Lease(command) => lease::run(&client, format, command).await,
        Command::Watch(args) => watch::run(&client, format, args).await,
        Command::Member(command) => member::run(&client, format, command).await,
        Command::TransferLeader(args) => leader::transfer(&client, format, args).await,
        Command::MoveLeader(args) => leader::move_leader(&client, format, args).await,
        Command::Endpoint(args) => commands::endpoint::run(&client, format, &args).await,
        Command::Status(args) => commands::status::run(&client, format, &args).await,
        Command::Console(args) => commands::console::run(&client, &args).await,
        Command::Usage(args) => usage::usage(&client, format, args).await,
        Command::Top(args) => usage::top(&client, format, &args).await,
        Command::Alarm(command) => maintenance::alarm(&client, format, &command).await,
        Command::Defrag(args) => maintenance::defrag(&client, &args).await,
        Command::Downgrade(command) => maintenance::downgrade(&client, format, command).await,
        Command::Lock(args) => lock::run(&client, format, args).await,
        Command::Elect(args) => elect::run(&client, format, &args).await,
        Command::Auth(command) => auth::auth(&client, format, command).await,
        Command::User(command) => {
            auth::user(&client, format, command, &mut io::stdin().lock()).await
        }
        Command::Role(command) => auth::role(&client, format, command).await,
        Command::Snapshot(command) => snapshot::run(&client, format, command).await,
        Command::Backup(command) => commands::backup::run(format, command).await,
        Command::MakeMirror(args) => mirror::run(&client, args, &mut io::stdin().lock()).await,
        Command::Check(command) => check::run(&client, command).await,
        Command::Wal(command) => wal::run(format, &command),
        Command::Completion(args) => Ok(completion::run(&args, Cli::command())),
        Command::Manual(args) => manual::run(args, Cli::command()),
        Command::Version => Ok(Report::new(&output::responses::Version, format)),
    }
}

/// The user, if one was given and the command needs it. A password that is missing is asked for.
fn user_of(cli: &Cli) -> Result<Option<User>, CliError> {
    // Scripts pass variables that may be empty.
    let user = cli.global.user.as_deref().filter(|user| !user.is_empty());
    // As in etcdctl, a token takes the place of the user.
    let Some(user) = user.filter(|_| cli.global.token.is_none()) else { return Ok(None) };
    if matches!(
        cli.command,
        Command::Wal(_) | Command::Backup(_) | Command::Completion(_) | Command::Version
    ) {
        return Ok(None);
    }
    let password = cli.global.password.as_deref();
    let input = &mut io::stdin().lock();
    Ok(Some(password::user(user, password, "Password: ", input)?))
}

/// Prints the output of a command, then its problems, and returns the exit code.
fn print(report: &Report) -> Result<ExitCode, CliError> {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(&report.output).and_then(|()| stdout.flush()) {
        // The reader closed the pipe, as `head` does.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {}
        result => result.map_err(CliError::Output)?,
    }
    report.notes.iter().for_each(eprint_line);
    for problem in &report.problems {
        print_error(problem);
    }
    Ok(ExitCode::from(report.exit_code.max(u8::from(!report.problems.is_empty()))))
}

/// Prints an error of the parser. Help and version also come as errors; they go to standard output,
/// with exit code 0.
fn print_parser_error(error: &clap::Error) -> ExitCode {
    // If standard error is closed, the exit code still reports the error.
    let _ = error.print();
    ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2))
}

fn print_error(text: &str) {
    eprint_line(format_args!("error: {text}"));
}
