//! `raft-bench all`: measures every table of a page, and writes the tables into it.
//!
//! A comment in the page names the command of the table that follows it, and what the table shows:
//!
//! ```text
//! <!-- raft-bench server; columns: rate | p99 -->    a line for each load, a column per figure
//! <!-- raft-bench server; rows: memory -->           a line for each row that has this in its name
//! <!-- raft-bench server -->                         a line for each row
//! <!-- raft-bench server; without: stale | p50 -->   at the end of any: leaves such rows out
//! ```

use std::path::PathBuf;
use std::process::{Command, Stdio};

use clap::Args;
use serde_json::Value;

use super::markdown::{cell, counts_disturbed, number, short, text};
use super::{read, write};
use crate::error::BenchError;
use crate::progress::log_progress;

/// Measures every table of the documentation, and writes the tables. Takes up to two hours.
#[derive(Debug, Args)]
pub(crate) struct All {
    /// The page with the tables.
    #[arg(long, default_value = "docs/internals/benchmarks.md")]
    page: PathBuf,
    /// Where the results are kept as JSON.
    #[arg(long, default_value = "target/raft-bench-results")]
    results: PathBuf,
    /// Continues a run that was interrupted, with the results that it has left.
    #[arg(long)]
    resume: bool,
    /// Measures only the tables of this command, such as "library --quick". Can be repeated.
    #[arg(long)]
    only: Vec<String>,
}

impl All {
    pub(crate) fn run(&self) -> Result<String, BenchError> {
        let page =
            std::fs::read_to_string(&self.page).map_err(BenchError::io("read", &self.page))?;
        std::fs::create_dir_all(&self.results).map_err(BenchError::io("create", &self.results))?;
        let is_wanted = |it: &str| self.only.is_empty() || self.only.iter().any(|only| only == it);
        if !self.resume {
            for (arguments, _) in page.lines().filter_map(marker).filter(|it| is_wanted(it.0)) {
                // Most results do not exist yet, and writing one reports any other error.
                _ = std::fs::remove_file(self.file_of(arguments));
            }
        }
        write(&self.page, &fill(&page, is_wanted, |arguments| self.measure(arguments))?)?;
        Ok(format!("wrote the tables of {}\n", self.page.display()))
    }

    fn file_of(&self, arguments: &str) -> PathBuf {
        self.results.join(arguments.replace(|it: char| !it.is_alphanumeric(), "-") + ".json")
    }

    /// Runs a command unless its result is there, and returns its rows.
    fn measure(&self, arguments: &str) -> Result<Vec<Value>, BenchError> {
        let file = self.file_of(arguments);
        if !file.exists() {
            log_progress(&format!("running {arguments}"));
            let run = || {
                let mut command = Command::new(std::env::current_exe()?);
                command.args(arguments.split(' ')).arg("--json").stderr(Stdio::inherit());
                let output = command.output()?;
                if !output.status.success() {
                    return Err(std::io::Error::other(format!("{arguments} has failed")));
                }
                std::fs::write(&file, output.stdout)
            };
            run().map_err(BenchError::io("measure", &file))?;
        }
        Ok(read(&file)?["result"]["rows"].as_array().cloned().unwrap_or_default())
    }
}

/// The arguments of the command in a comment, and what its table shows.
fn marker(line: &str) -> Option<(&str, &str)> {
    let inside = line.strip_prefix("<!-- raft-bench ")?.strip_suffix(" -->")?;
    Some(inside.split_once("; ").unwrap_or((inside, "")))
}

/// Replaces the table behind each comment whose command is wanted.
fn fill(
    page: &str,
    is_wanted: impl Fn(&str) -> bool,
    measure: impl Fn(&str) -> Result<Vec<Value>, BenchError>,
) -> Result<String, BenchError> {
    let (mut lines, mut filled) = (page.lines().peekable(), Vec::new());
    while let Some(line) = lines.next() {
        filled.push(line.to_owned());
        let Some((arguments, shown)) = marker(line).filter(|it| is_wanted(it.0)) else { continue };
        lines.next_if_eq(&"");
        while lines.next_if(|line| line.starts_with('|')).is_some() {}
        let (shown, unwanted) = shown.split_once("without: ").unwrap_or((shown, ""));
        let (shown, mut rows) = (shown.trim_end_matches("; "), measure(arguments)?);
        for part in unwanted.split(" | ").filter(|part| !part.is_empty()) {
            rows.retain(|row| !text(&row["name"]).contains(part));
        }
        let table = match shown.strip_prefix("columns: ") {
            Some(figures) => by_columns(&rows, &figures.split(" | ").collect::<Vec<_>>()),
            None => by_rows(&rows, shown.trim_start_matches("rows: ")),
        };
        let [head, body @ ..] = &table[..] else { unreachable!("a table has a head") };
        if body.is_empty() {
            let error = std::io::Error::other(format!("no row fits to {line}"));
            return Err(BenchError::server("fill a table")(error));
        }
        let line = |cells: &Vec<String>| format!("| {} |", cells.join(" | "));
        filled.extend([
            String::new(),
            line(head),
            format!("|---|{}", "---:|".repeat(head.len() - 1)),
        ]);
        filled.extend(body.iter().map(line));
        if lines.peek().is_some_and(|line| !line.is_empty()) {
            filled.push(String::new());
        }
    }
    Ok(filled.join("\n") + "\n")
}

type Table = Vec<Vec<String>>;

fn by_rows(rows: &[Value], part: &str) -> Table {
    let rows: Vec<_> = rows.iter().filter(|row| text(&row["name"]).contains(part)).collect();
    let peers =
        distinct(rows.iter().filter(|row| has_ratio(row)).map(|row| text(&row["peer_name"])));
    let head = ["", "ours", if let [peer] = peers[..] { peer } else { "peer" }, "ratio"];
    let line = |row: &&Value| {
        let name = if peers.len() > 1 { text(&row["peer_name"]) } else { "" };
        let peer = format!("{} {}", cell(name), amount(row, "peer")).trim().to_owned();
        vec![cell(text(&row["name"])), amount(row, "ours"), peer, ratio(row)]
    };
    let mut table: Table =
        [head.map(cell).into()].into_iter().chain(rows.iter().map(line)).collect();
    if peers.is_empty() {
        for line in &mut table {
            line.truncate(2);
        }
    }
    table
}

/// The name of a row is its load, a comma, and its figure. A figure gets one column with our value
/// and the ratio to the first peer, and one for each further peer.
fn by_columns(rows: &[Value], figures: &[&str]) -> Table {
    let parts = |row| text(row).rsplit_once(", ").filter(|(_, figure)| figures.contains(figure));
    let rows: Vec<_> = rows.iter().filter_map(|row| Some((parts(&row["name"])?, row))).collect();
    let loads = distinct(rows.iter().map(|((load, _), _)| *load));
    let mut table: Table = [""].iter().chain(&loads).map(|load| vec![cell(load)]).collect();
    for figure in figures {
        let own = || rows.iter().filter(move |((_, it), _)| it == figure);
        let mut peers = distinct(own().map(|(_, row)| text(&row["peer_name"])));
        peers.retain(|peer| !peer.is_empty());
        for place in 0..peers.len().max(1) {
            let peer = peers.get(place).copied().unwrap_or_default();
            table[0].push(cell(&match place {
                0 if peers.len() <= 1 => (*figure).to_owned(),
                0 => format!("{figure} (by {peer})"),
                _ => format!("by {peer}"),
            }));
            for (line, load) in table[1..].iter_mut().zip(&loads) {
                let mut found = own().filter(|((it, _), _)| it == load).map(|(_, row)| *row);
                let compared = found.clone().find(|row| row["peer_name"] == peer && has_ratio(row));
                line.push(match (compared, found.next()) {
                    (Some(row), _) if place > 0 => ratio(row),
                    (Some(row), _) => format!("{} ({})", amount(row, "ours"), ratio(row)),
                    (None, Some(row)) if place == 0 => amount(row, "ours"),
                    (None, _) => "–".into(),
                });
            }
        }
    }
    table
}

fn distinct<'a>(names: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = std::collections::BTreeSet::new();
    names.filter(|name| seen.insert(*name)).collect()
}

fn has_ratio(row: &Value) -> bool {
    row["ratio"].is_number()
}

/// The ratio, with a dagger if it includes disturbed pairs.
fn ratio(row: &Value) -> String {
    let mark = if counts_disturbed(row) { "†" } else { "" };
    match row["ratio"].as_f64() {
        None => "–".into(),
        Some(..0.005) => format!("&lt; 0.01×{mark}"),
        Some(ratio) => format!("{ratio:.2}×{mark}"),
    }
}

/// The figure of one side, in the unit that keeps it short.
fn amount(row: &Value, side: &str) -> String {
    let (number, unit) = match (number(&row[side]), text(&row["unit"])) {
        (number, _) if number.is_nan() => return "–".into(),
        (number, "1/s") => return format!("{}/s", short(number)),
        (number, "us") if number >= 1e3 => (number / 1e3, "ms"),
        (number, "us") => (number, "µs"),
        (number, "ms") if number >= 1e3 => (number / 1e3, "s"),
        (number, "MiB") if number >= 1e4 => (number / 1024.0, "GiB"),
        (number, "byte") if number >= 1e3 => (number / 1e3, "KB"),
        other => other,
    };
    format!("{} {}", short(number), cell(unit)).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn filled(page: &str) -> Result<String, BenchError> {
        let row = |name, unit, ours: f64, peer_name, peer: f64| {
            json!({
                "name": name, "unit": unit, "ours": ours, "peer_name": peer_name, "peer": peer,
                "ratio": ours / peer,
            })
        };
        fill(
            page,
            |arguments| arguments != "wal",
            |arguments| {
                assert_eq!(arguments, "core --quick");
                Ok(vec![
                    row("1 clients, rate", "1/s", 2000.0, "a", 1000.0),
                    row("1 clients, p99", "us", 1500.0, "a", 3000.0),
                    row("1 clients, rate", "1/s", 2000.0, "b", 4000.0),
                    row("64 clients, rate", "1/s", 50_000.0, "a", 10_000.0),
                    json!({ "name": "memory", "unit": "byte", "ours": 8000.0 }),
                ])
            },
        )
    }

    #[test]
    fn tables_are_replaced_and_the_text_between_them_stays() {
        let page = "Before.\n<!-- raft-bench core --quick; columns: rate | p99 -->\n\n| old |\n\n\
                    Between.\n<!-- raft-bench core --quick; rows: memory -->\n\nAfter.\n";
        let expected = "Before.\n<!-- raft-bench core --quick; columns: rate | p99 -->\n\n\
                        |  | rate (by a) | by b | p99 |\n|---|---:|---:|---:|\n\
                        | 1 clients | 2000/s (2.00×) | 0.50× | 1.5 ms (0.50×) |\n\
                        | 64 clients | 50 k/s (5.00×) | – | – |\n\n\
                        Between.\n<!-- raft-bench core --quick; rows: memory -->\n\n\
                        |  | ours |\n|---|---:|\n| memory | 8 KB |\n\nAfter.\n";
        assert_eq!(filled(page).unwrap(), expected);
        assert_eq!(filled(expected).unwrap(), expected);
    }

    #[test]
    fn tables_of_other_commands_stay() {
        let page = "<!-- raft-bench wal -->\n\n| old |\n";
        assert_eq!(filled(page).unwrap(), page);
    }

    #[test]
    fn unwanted_rows_are_left_out() {
        let page = filled("<!-- raft-bench core --quick; columns: rate; without: 64 -->").unwrap();
        assert!(page.contains("| 1 clients") && !page.contains("| 64 clients"), "{page}");
    }

    #[test]
    fn a_ratio_is_marked_only_if_disturbed_pairs_count() {
        let row = |dropped| json!({ "ratio": 2.0, "pairs_disturbed": 6, "pairs_dropped": dropped });
        assert_eq!([ratio(&row(0)), ratio(&row(6))], ["2.00×†", "2.00×"]);
    }

    #[test]
    fn a_tiny_ratio_is_not_shown_as_zero() {
        assert_eq!(ratio(&json!({ "ratio": 0.001 })), "&lt; 0.01×");
    }

    #[test]
    fn a_table_without_rows_is_an_error() {
        assert!(filled("<!-- raft-bench core --quick; columns: speed -->\n").is_err());
    }
}
