//! `raft-bench report`: results of other commands as one page, for people.
//!
//! * The input is what `--json` printed; nothing is measured again.
//! * The page is self-contained: the results are written into `page.html`, whose script draws them.
//! * `page/markdown.rs` prints the same results as Markdown tables.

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
    /// Writes a page with plots that needs no other file.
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

/// Returns the page with these results. `<` is escaped so that no result can close its element.
fn html(found: &[Value]) -> String {
    let found = json!(found).to_string().replace('<', "\\u003c");
    include_str!("page.html").replacen("RESULTS", &found, 1)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::process::{Command, Stdio};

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
            "time_line": [{ "name": "ours", "points": [[0.0, 10.0], [0.1, 0.0]] }],
        });
        headed("core", &result)
    }

    /// The page fetches nothing, and no result can close the script element that holds it.
    #[test]
    fn a_page_needs_nothing_else() {
        let page = html(&[found()]);
        assert!(!page.contains("http"));
        assert_eq!(page.matches("</script>").count(), 2);
    }

    /// In a browser the page has curves that join the rows whose names are numbers, says which
    /// targets are met, and shows the text of results without interpreting markup.
    #[test]
    fn a_page_has_curves_and_shows_which_targets_are_met() {
        let directory = tempfile::tempdir().unwrap();
        let page = directory.path().join("page.html");
        write(&page, &html(&[found()])).unwrap();
        let mut browser = Command::new("chromium");
        browser.args(["--headless", "--disable-gpu", "--dump-dom"]);
        browser.args(["--disable-background-networking", "--no-first-run"]);
        browser.arg(format!("--user-data-dir={}", directory.path().display()));
        if rustix::process::geteuid().is_root() {
            // Chromium refuses to be root in its sandbox.
            browser.arg("--no-sandbox");
        }
        let drawn = match browser.arg(&page).stderr(Stdio::null()).output() {
            Ok(output) => String::from_utf8(output.stdout).unwrap(),
            Err(error) => {
                let may_skip = std::env::var_os("RAFT_TESTS_NO_SKIPS").is_none_or(|it| it != "1");
                assert!(may_skip, "RAFT_TESTS_NO_SKIPS=1 demands chromium: {error}");
                // The test harness captures `eprintln!` of a passing test, but not this write.
                _ = writeln!(std::io::stderr(), "SKIPPED: no browser draws the page: {error}");
                return;
            }
        };
        let (_, drawn) = drawn.split_once("<main>").expect("the page has a main part");
        let (drawn, _) = drawn.split_once("</main>").expect("it ends");
        for wanted in [
            "Rate by clients",
            "Through a failover",
            "1 of 2 targets met",
            "missed <small>≥ 1.2</small>",
            "&lt;b&gt;other&lt;/b&gt;",
        ] {
            assert!(drawn.contains(wanted), "{wanted} is missing: {drawn}");
        }
        assert!(!drawn.contains("<b>other") && !drawn.contains("<script"), "{drawn}");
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
