//! Generates the manual's list of commands and global options from the help texts.

#[path = "../../raftd/src/docs_tests/pages.rs"]
mod pages;

use std::fmt::Write as _;

use clap::{Arg, CommandFactory as _};

use self::pages::{check_page, linked};
use crate::args::Cli;

fn option_row(option: &Arg) -> String {
    let long = option.get_long().unwrap();
    let short = option.get_short().map(|letter| format!("`-{letter}`, ")).unwrap_or_default();
    let default = option.get_default_values().first();
    let default = default.map(|value| format!("`{}`", value.to_string_lossy())).unwrap_or_default();
    let mut help = linked(&option.get_help().unwrap().to_string());
    let values = option.get_possible_values();
    let choices: Vec<_> = values
        .iter()
        .filter(|value| !matches!(value.get_name(), "true" | "false"))
        .map(|value| format!("`{}`", value.get_name()))
        .collect();
    if !choices.is_empty() {
        write!(help, ": {}", choices.join(", ")).unwrap();
    }
    format!("| {short}`--{long}` | {default} | {help}. |")
}

#[test]
fn the_page_of_commands_is_that_of_the_program() {
    let program = Cli::command();
    let mut page = "\n## Commands\n\n| Command | Description |\n|---|---|\n".to_owned();
    for command in program.get_subcommands().filter(|command| !command.is_hide_set()) {
        let help = linked(&command.get_about().unwrap().to_string());
        writeln!(page, "| `{}` | {help}. |", command.get_name()).unwrap();
    }
    page.push_str("\n## Global options\n\n| Option | Default | Description |\n|---|---|---|\n");
    for option in program.get_arguments().filter(|option| option.is_global_set()) {
        writeln!(page, "{}", option_row(option)).unwrap();
    }
    let notes = program.get_after_help().unwrap().to_string();
    let (notes, _) = notes.split_once("\n\nExamples:").unwrap();
    writeln!(page, "\n## Environment variables and exit codes\n\n```text\n{notes}\n```").unwrap();
    check_page("raftctl.md", &page);
}
