//! Checks the manual's generated pages, and the messages that it quotes, against the server.

mod pages;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use raft_runtime::{Loopback, MemoryStorage, Raft, RaftConfig};

use self::pages::{check_page, docs, linked};
use crate::config::{Group, Row, Support, WORKING, rows};
use crate::member::state_machine::Machine;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::rejected_clients::Refusals;

/// Turns the reason for an unsupported flag, which normally ends a warning, into a sentence.
fn sentence(reason: &str) -> String {
    if let Some(rest) = reason.strip_prefix("raftd ") {
        return format!("`raftd` {}.", linked(rest));
    }
    let (first, rest) = reason.split_at(1);
    linked(&format!("{}{rest}.", first.to_uppercase()))
}

#[test]
fn help_texts_become_markdown() {
    assert_eq!(
        linked(
            "Use 'a b', --c, or 'd' on the members' disks. See docs/server/disks.md#sync-modes."
        ),
        "Use `a b`, `--c`, or `d` on the members' disks. See [Tune disks and \
         snapshots](../server/disks.md#sync-modes)."
    );
}

#[test]
fn the_page_of_flags_is_that_of_the_program() {
    let mut page = String::new();
    for rows in WORKING.chunk_by(|one, next| one.group == next.group) {
        let title = rows[0].group.title();
        writeln!(page, "\n## {title}\n\n| Flag | Default | Description |\n|---|---|---|").unwrap();
        for Row { flag, default, help, .. } in rows {
            let default = if default.is_empty() { String::new() } else { format!("`{default}`") };
            writeln!(page, "| `--{}` | {default} | {} |", flag.name, linked(help)).unwrap();
        }
    }
    let rows = rows();
    writeln!(page, "\n## {}", Group::Compatibility.title()).unwrap();
    let mut list = |introduction: &str, reason: fn(Support) -> Option<&'static str>| {
        writeln!(page, "\n{introduction}\n\n| Flags | Reason |\n|---|---|").unwrap();
        for rows in rows.chunk_by(|one, next| reason(one.support) == reason(next.support)) {
            let Some(why) = reason(rows[0].support) else { continue };
            let names = rows.iter().map(|row| format!("`--{}`", row.flag.name));
            let names = names.collect::<Vec<_>>().join(", ");
            writeln!(page, "| {names} | {} |", sentence(why)).unwrap();
        }
    };
    let ignored = "`raftd` accepts the following etcd flags but ignores them. It logs a warning if \
                   you set one to a\nvalue that it can't honor.";
    list(
        ignored,
        |support| {
            if let Support::Ineffective { why, .. } = support { Some(why) } else { None }
        },
    );
    let rejected = "The following flags cause an error on a member's first start. Once the member \
                    has data, they're\nignored.";
    list(
        rejected,
        |support| {
            if let Support::Refused { why, .. } = support { Some(why) } else { None }
        },
    );
    check_page("configuration.md", &page);
}

/// A family of metrics, as a scrape shows it.
#[derive(Default)]
struct Family<'a> {
    kind: &'a str,
    help: &'a str,
    /// Values by label.
    labels: BTreeMap<&'a str, BTreeSet<&'a str>>,
}

fn families(scrape: &str) -> Vec<(&str, Family<'_>)> {
    let mut families: Vec<(&str, Family<'_>)> = Vec::new();
    for line in scrape.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, help) = help.split_once(' ').unwrap();
            families.push((name, Family { help, ..Family::default() }));
            continue;
        }
        let (_, family) = families.last_mut().unwrap();
        if let Some(kind) = line.strip_prefix("# TYPE ") {
            family.kind = kind.rsplit_once(' ').unwrap().1;
        } else if let Some((_, labels)) = line.split_once('{') {
            let labels = labels.rsplit_once('}').unwrap().0.split(',');
            for (label, value) in labels.filter_map(|label| label.split_once('=')) {
                family.labels.entry(label).or_default().insert(value.trim_matches('"'));
            }
        }
    }
    families
}

/// Values of these labels differ from cluster to cluster, or are those of the protocol.
const OPEN_LABELS: [&str; 16] = [
    "client_api_version",
    "op",
    "common_name",
    "file",
    "peer",
    "To",
    "From",
    "Local",
    "Remote",
    "server_id",
    "server_version",
    "version",
    "cluster_version",
    "grpc_code",
    "grpc_method",
    "grpc_service",
];

/// All metrics of a member that has a peer, with a series for each family.
fn scrape() -> String {
    let metrics = Arc::new(Metrics::with_all_series());
    // Each reason is counted from zero on.
    drop(Refusals::new(Arc::clone(&metrics)));
    let node = Raft::builder(RaftConfig::new(1, vec![2]))
        .storage(MemoryStorage::new())
        .transport(Loopback::network().join())
        .state_machine(Machine::default())
        .build();
    *metrics.node.lock() = node.unwrap().handle().metrics().families();
    metrics.render()
}

#[test]
fn the_page_of_metrics_is_that_of_the_program() {
    // Systems without /proc have fewer families.
    if cfg!(not(target_os = "linux")) {
        return;
    }
    let scrape = scrape();
    let families = families(&scrape);
    let mut page = String::new();
    for (prefixes, title) in [
        (&["raft_"][..], "Raft library metrics"),
        (&["raftd_"], "Server metrics"),
        (&["etcd_"], "etcd-compatible metrics"),
        (&["grpc_", "process_", "os_"], "gRPC and process metrics"),
    ] {
        let headings = "| Metric | Type | Labels | Description |\n|---|---|---|---|";
        writeln!(page, "\n## {title}\n\n{headings}").unwrap();
        let is_meant = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
        for (name, Family { kind, help, labels }) in
            families.iter().filter(|(name, _)| is_meant(name))
        {
            let labels = labels.iter().filter(|(label, _)| **label != "le");
            let labels = labels.map(|(label, values)| {
                let values = values.iter().copied().collect::<Vec<_>>().join(", ");
                if OPEN_LABELS.contains(label) {
                    format!("`{label}`")
                } else {
                    format!("`{label}`: {values}")
                }
            });
            let labels = labels.collect::<Vec<_>>().join("; ");
            writeln!(page, "| `{name}` | {kind} | {labels} | {help} |").unwrap();
        }
    }
    let shown = page.lines().filter(|line| line.starts_with("| `")).count();
    assert_eq!(shown, families.len(), "every family has a prefix that is listed above");
    check_page("metrics.md", &page);
}

/// Replaces each template, such as `{{ $labels.job }}` or `{{ $value }}`, with `JOB` or `VALUE`.
fn with_placeholders(summary: &str) -> String {
    let mut parts = summary.split("{{ $");
    let mut text = parts.next().unwrap().to_owned();
    for part in parts {
        let (template, rest) = part.split_once(" }}").unwrap();
        let name = template.trim_start_matches("labels.").split(' ').next().unwrap();
        write!(text, "`{}`{rest}", name.to_uppercase()).unwrap();
    }
    text
}

#[test]
fn the_page_of_alerts_is_that_of_the_rules() {
    let rules = fs::read_to_string(docs().join("../server/monitoring/alerts.yml")).unwrap();
    let mut page = String::new();
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        let field = |key: &str| {
            let value = rule.lines().find_map(|line| line.trim().strip_prefix(key));
            value.unwrap_or_else(|| panic!("{name} has no {key}")).trim().trim_matches('"')
        };
        let anchor = format!("/alerts.md#{}", name.to_lowercase());
        assert!(field("description:").ends_with(&anchor), "{name} must point to its section");
        let (severity, summary) = (field("severity:"), with_placeholders(field("summary:")));
        let remedy = linked(field("remedy:"));
        writeln!(page, "\n## {name}\n\n`{severity}`: {summary}.\n\n{remedy}").unwrap();
    }
    check_page("alerts.md", &page);
}

/// The text of all sources below a directory, with multi-line strings joined.
fn sources(directory: &Path, text: &mut String) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            sources(&path, text);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(&path).unwrap();
            let mut parts = source.split("\\\n");
            text.push_str(parts.next().unwrap());
            parts.for_each(|part| text.push_str(part.trim_start()));
        }
    }
}

/// Returns the code spans in the first column of each table row that starts with one.
fn messages_in_tables(page: &str) -> Vec<String> {
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    let cells = rows.filter_map(|row| row.split('|').nth(1));
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// Returns the message in each `text` block, with its wrapped lines joined.
fn messages_in_blocks(page: &str) -> Vec<String> {
    let blocks = page.split("```text").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.map(|block| block.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// Every message that the troubleshooting page quotes must appear word for word in the source. A
/// `…` in a quotation stands for text that varies.
#[test]
fn messages_that_are_explained_exist() {
    let mut text = String::new();
    let folders = ["../../crates", "../../server"].map(|it| fs::read_dir(docs().join(it)).unwrap());
    for entry in folders.into_iter().flatten() {
        let source = entry.unwrap().path().join("src");
        if source.is_dir() {
            sources(&source, &mut text);
        }
    }
    let page = fs::read_to_string(docs().join("troubleshooting.md")).unwrap();
    let (in_tables, in_blocks) = (messages_in_tables(&page), messages_in_blocks(&page));
    assert!(in_tables.len() > 70, "{in_tables:?}");
    assert!(in_blocks.len() > 5, "{in_blocks:?}");
    for part in in_tables.iter().chain(&in_blocks).flat_map(|message| message.split('…')) {
        // Errors of etcd's protocol get this prefix when they are sent.
        let part = part.trim().trim_start_matches("etcdserver: ");
        assert!(text.contains(part), "no program prints {part:?}");
    }
}
