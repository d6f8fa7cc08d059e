//! Checks or writes the generated part of a reference page. `raftctl`'s tests use this file too.
//!
//! If a page is out of date, its test fails and prints [`COMMAND`], which regenerates all of them.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// The line of a page below which everything is generated.
const MARK: &str = "<!-- Generated from here on: see server/raftd/src/docs_tests/pages.rs -->\n";
/// Set when the pages are to be written.
const VARIABLE: &str = "WRITE_PAGES";
const COMMAND: &str = "WRITE_PAGES=1 cargo test --workspace --tests docs_tests";

pub(super) fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference")
}

/// Compares the generated part of a page with what it should be, or writes it.
pub(super) fn check_page(name: &str, generated: &str) {
    let path = docs().join(name);
    let page = fs::read_to_string(&path).unwrap();
    let (written, found) = page.split_once(MARK).expect("the page has the mark");
    if env::var_os(VARIABLE).is_some() {
        fs::write(&path, format!("{written}{MARK}{generated}")).unwrap();
    } else {
        assert!(found == generated, "{name} is out of date; regenerate it with\n{COMMAND}");
    }
}

/// Converts a help text to Markdown. Flags, paths, URLs, and 'quoted values' become code, and
/// pointers to the manual become links.
pub(super) fn linked(help: &str) -> String {
    let mut is_quoted = false;
    let words = help.split(' ').map(|word| {
        let text = word.trim_end_matches(['.', ',', ';', ':']);
        let end = &word[text.len()..];
        if let Some(target) = text.strip_prefix("docs/") {
            format!("{}{end}", link(target))
        } else if is_quoted || text.starts_with(['\'', '`']) {
            is_quoted ^= word.matches(['\'', '`']).count() % 2 == 1;
            word.replace('\'', "`")
        } else if text.starts_with("--") || text.starts_with(['/', '_']) || text.contains("://") {
            format!("`{text}`{end}")
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}

/// Returns a link from a reference page to `target`, such as `server/disks.md#sync-modes`. The link
/// text is the page's title in the table of contents.
fn link(target: &str) -> String {
    let page = target.split_once('#').map_or(target, |(page, _)| page);
    let contents = fs::read_to_string(docs().join("../SUMMARY.md")).unwrap();
    let suffix = format!("]({page})");
    let title =
        contents.lines().find_map(|line| line.strip_suffix(suffix.as_str())?.split_once('['));
    let (_, title) = title.unwrap_or_else(|| panic!("{page} is not in the table of contents"));
    format!("[{title}](../{target})")
}
