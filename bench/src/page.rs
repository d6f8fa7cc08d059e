//! `raft-bench report`: results of other commands as one page, for people.
//!
//! * The input is what `--json` printed; nothing is measured again.
//! * `page/markdown.rs` prints it as tables.

mod figures;
mod markdown;

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::{Value, json};

pub(crate) use self::figures::All;
use self::markdown::Markdown;
use crate::error::BenchError;

/// Makes one page of the results of other commands.
///
/// Without --html and --markdown, the tables are printed as Markdown.
#[derive(Debug, Args)]
pub(crate) struct Page {
    /// Results of other commands, as they print them with --json.
    #[arg(required = true)]
    results: Vec<PathBuf>,
    /// Writes the tables as a web page.
    #[arg(long)]
    html: Option<PathBuf>,
    /// Writes tables as GitHub shows them.
    #[arg(long)]
    markdown: Option<PathBuf>,
}

impl Page {
    /// Writes the requested files. If none is requested, returns the Markdown to print.
    pub(crate) fn run(&self) -> Result<String, BenchError> {
        let found: Result<Vec<_>, _> = self.results.iter().map(|path| read(path)).collect();
        let found = found?;
        if let Some(path) = &self.html {
            write(path, &html(&found))?;
        }
        if let Some(path) = &self.markdown {
            write(path, &Markdown(&found).to_string())?;
        }
        let is_printed = self.html.is_none() && self.markdown.is_none();
        Ok(if is_printed { Markdown(&found).to_string() } else { String::new() })
    }
}

fn read(path: &Path) -> Result<Value, BenchError> {
    let text = std::fs::read(path).map_err(BenchError::io("read", path))?;
    let value = serde_json::from_slice(&text).map_err(Into::into);
    let value = value.map_err(BenchError::io("understand", path))?;
    Ok(headed(&path.file_stem().unwrap_or_default().to_string_lossy(), &value))
}

fn write(path: &Path, text: &str) -> Result<(), BenchError> {
    std::fs::write(path, text).map_err(BenchError::io("write", path))
}

/// Adds a heading to a result: its title, the command that reproduces it, and the machine.
fn headed(file: &str, result: &Value) -> Value {
    let arguments = result["conditions"]["arguments"].as_array().into_iter().flatten();
    let arguments: Vec<_> = arguments.filter_map(Value::as_str).collect();
    let command = (!arguments.is_empty()).then(|| format!("raft-bench {}", arguments.join(" ")));
    let title: String = match *arguments.first().unwrap_or(&file) {
        "core" => "Three nodes in memory".into(),
        "library" => "Three nodes on disk".into(),
        "wal" => "The log".into(),
        "network" => "Broken networks".into(),
        name => {
            let mut letters = name.chars();
            let first = letters.next().into_iter().flat_map(char::to_uppercase);
            first.chain(letters).collect()
        }
    };
    let machine = &result["machine"];
    let fact = |name: &str| machine[name].as_str().unwrap_or("unknown");
    let (cpu, kernel, disk) = (fact("cpu"), fact("kernel"), fact("file_system"));
    let memory = machine["memory_kib"].as_f64().unwrap_or(f64::NAN) / f64::from(1 << 20);
    let cpus = machine["cpus"].as_u64().unwrap_or_default();
    let machine =
        format!("{cpus} processors ({cpu}), {memory:.0} GiB of memory, Linux {kernel}, {disk}");
    json!({ "title": title, "command": command, "machine": machine, "result": result })
}

fn html(found: &[Value]) -> String {
    let tables = Markdown(found).to_string().replace('<', "&lt;");
    format!("<!doctype html><meta charset=utf-8><title>raft-bench</title><pre>{tables}</pre>")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found() -> Value {
        let row = |clients: u32, met: bool| {
            let times = json!({
                "count": 1000, "p50_us": 90.0, "p90_us": 120.0, "p99_us": 200.0, "max_us": 900.0,
            });
            json!({
                "name": format!("{clients} clients, rate"), "unit": "1/s", "ours": 2000.0,
                "peer": 1000.0, "peer_name": "<b>other</b>", "ratio": 2.0,
                "ratio_quarters": [1.5, 2.5], "bound": "at least", "target": 1.2, "met": met,
                "pairs": 4, "pairs_disturbed": 1, "pairs_dropped": 1,
                "our_times": times, "peer_times": times,
            })
        };
        let result = json!({
            "rows": [row(1, true), row(64, false)],
            "machine": { "cpus": 2, "cpu": "</script><script>" },
            "conditions": { "arguments": ["core", "--json"] },
        });
        headed("core", &result)
    }

    #[test]
    fn text_of_a_result_stays_text_in_a_page() {
        let page = html(&[found()]);
        assert!(page.contains("64 clients, rate") && !page.contains("<script"), "{page}");
    }

    /// Tables have the form of those in the documentation.
    #[test]
    fn markdown_has_a_row_for_each_row() {
        let text = Markdown(&[found()]).to_string();
        let row = "| 64 clients, rate | 2000 1/s | 1000 | &lt;b&gt;other&lt;/b&gt; | 2.00 | \
                   1.50–2.50 | ≥ 1.2 | **no** | 4 of 5 |";
        assert!(text.contains(row), "{text}");
    }
}
