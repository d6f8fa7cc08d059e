//! The dashboard and the alerts in `docs/server/monitoring` are about series that exist.
//!
//! The submodules test what the alerts, the status, and the log report.

mod alerts;
mod conditions;
mod health;
mod phrases;
mod service;

use std::collections::BTreeSet;

use raft_tests::{Cluster, Settings, eventually, http};
use raftd::config::self_signed::found;
use serde_json::Value;

const DASHBOARD: &str = include_str!("../../../../docs/server/monitoring/dashboard.json");
const ALERTS: &str = include_str!("../../../../docs/server/monitoring/alerts.yml");

/// Names and conditions in the braces of each metric that an expression of Prometheus names.
fn selectors(expression: &str) -> Vec<(&str, &str)> {
    const LABELS_FOLLOW: [&str; 6] =
        ["by", "without", "on", "ignoring", "group_left", "group_right"];
    let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut found = Vec::new();
    let mut rest = expression;
    while let Some(at) = rest.find(|c: char| c.is_ascii_alphabetic() || c == '[') {
        rest = &rest[at..];
        if rest.starts_with('[') {
            rest = rest.split_once(']').expect("a range ends").1;
            continue;
        }
        let (word, behind) = rest.split_at(rest.find(|c| !is_word(c)).unwrap_or(rest.len()));
        rest = behind.trim_start();
        let is_aggregation = rest.starts_with("by ") || rest.starts_with("without ");
        if LABELS_FOLLOW.contains(&word) {
            rest = rest.split_once(')').expect("labels end").1;
        } else if !is_aggregation
            && !rest.starts_with('(')
            && !["and", "or", "unless"].contains(&word)
        {
            let mut conditions = "";
            if let Some(inside) = rest.strip_prefix('{') {
                (conditions, rest) = inside.split_once('}').expect("conditions end");
            }
            found.push((word, conditions));
        }
    }
    found
}

/// The labels and values that conditions name, but for those that Prometheus adds and those that
/// operators choose.
fn named(conditions: &str) -> Vec<String> {
    let mut named = Vec::new();
    for condition in conditions.split(", ").filter(|condition| !condition.contains('$')) {
        let Some((label, values)) = condition.split_once(['=', '!']) else { continue };
        let values = values.trim_start_matches(['=', '~']).trim_matches('"');
        named.extend(values.split('|').map(|value| format!("{label}=\"{value}\"")));
    }
    named
}

/// Returns the metrics and labels of an expression that a scrape lacks.
fn missing(expression: &str, scrape: &str) -> Vec<String> {
    let mut missing = Vec::new();
    // Prometheus adds `up` itself.
    for (metric, conditions) in selectors(expression).into_iter().filter(|named| named.0 != "up") {
        let series: Vec<&str> = scrape
            .lines()
            .filter(|line| {
                line.strip_prefix(metric).is_some_and(|line| line.starts_with([' ', '{']))
            })
            .collect();
        if series.is_empty() {
            missing.push(metric.to_owned());
        }
        let names = named(conditions).into_iter();
        let unknown = names.filter(|label| !series.iter().any(|line| line.contains(label)));
        missing.extend(unknown.map(|label| format!("{metric}{{{label}}}")));
    }
    missing
}

/// All texts under this key, wherever they stand.
fn texts<'a>(json: &'a Value, key: &str) -> Vec<&'a str> {
    match json {
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, value)| match value.as_str() {
                Some(text) if name == key => vec![text],
                Some(_) | None => texts(value, key),
            })
            .collect(),
        Value::Array(items) => items.iter().flat_map(|item| texts(item, key)).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Vec::new(),
    }
}

/// Waits until the metrics of a member contain the text, and returns them.
async fn scrape_with(cluster: &Cluster, member: usize, text: &str) -> String {
    eventually(&format!("the metrics have {text}"), async || {
        let response = http(cluster.ports().client(member), "GET", "/metrics").await;
        let scrape = response.map_err(|error| error.to_string())?.body;
        if scrape.contains(text) { Ok(scrape) } else { Err("not yet".to_owned()) }
    })
    .await
}

/// Every metric that the dashboard and the alerts name is in a scrape of a running cluster, with
/// the labels and values they ask for.
#[tokio::test(flavor = "multi_thread")]
async fn dashboard_and_alerts_ask_for_series_that_exist() {
    // Some alerts are about certificates.
    let dir = tempfile::tempdir().unwrap();
    found(dir.path(), &["127.0.0.1".to_owned()], 1).unwrap();
    let certificates = Some(dir.path().to_owned());
    let cluster = Cluster::start(Settings { certificates, ..Settings::default() }).await;
    cluster.client(0).write("k", "v").await.unwrap();
    let scrape = scrape_with(&cluster, 0, "raftd_certificate_expiration_timestamp_seconds{").await;
    let misspelled = "rate(raft_role{job=\"$job\", role=\"king\"}[5m]) and on (job) raft_rolle";
    assert_eq!(missing(misspelled, &scrape), ["raft_role{role=\"king\"}", "raft_rolle"]);

    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let panels = texts(&dashboard, "expr");
    let variables = texts(&dashboard, "definition").into_iter().map(|definition| {
        let values = definition.strip_prefix("label_values(").unwrap();
        values.rsplit_once(',').unwrap().0
    });
    let alerts: Vec<&str> =
        ALERTS.lines().filter_map(|line| line.trim().strip_prefix("expr: ")).collect();
    assert!(panels.len() > 30 && alerts.len() > 10, "{} and {}", panels.len(), alerts.len());
    for expression in panels.into_iter().chain(variables).chain(alerts) {
        assert_eq!(missing(expression, &scrape), [""; 0], "{expression}");
    }
}

/// Prometheus interpolates inside a bucket and stops at the last bound, so a percentile is only as
/// accurate as the buckets are narrow.
#[tokio::test(flavor = "multi_thread")]
async fn the_histograms_of_the_dashboard_have_narrow_buckets_up_to_five_seconds() {
    let cluster = Cluster::with_members(2).await;
    let scrape = scrape_with(&cluster, 0, "raft_peer_round_trip_seconds_bucket").await;
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let metrics = texts(&dashboard, "expr").into_iter().flat_map(selectors).map(|(name, _)| name);
    let histograms: BTreeSet<&str> = metrics.filter(|name| name.ends_with("_bucket")).collect();
    assert!(histograms.contains("raft_sync_seconds_bucket"), "{histograms:?}");
    for histogram in histograms {
        let lines = scrape.lines().filter(|line| line.starts_with(histogram));
        let bounds =
            lines.map(|line| line.split_once("le=\"").unwrap().1.split('"').next().unwrap());
        let bounds: Vec<f64> = bounds
            .take_while(|bound| *bound != "+Inf")
            .map(|bound| bound.parse().unwrap())
            .collect();
        let is_narrow = bounds.windows(2).all(|pair| pair[1] <= 2.6 * pair[0]);
        assert!(is_narrow && bounds[bounds.len() - 1] >= 5.0, "{histogram}: {bounds:?}");
    }
}

/// The test of the series finds an expression by the start of its line.
#[test]
fn each_alert_has_a_line_with_its_expression() {
    let alerts = ALERTS.lines().filter(|line| line.trim().starts_with("- alert: ")).count();
    let expressions = ALERTS.lines().filter(|line| line.trim().starts_with("expr: ")).count();
    assert_eq!(alerts, expressions);
}

/// Grafana can import the dashboard: its panels have unique ids, fit into 24 columns without
/// overlap, and query the data source that the reader chose.
#[test]
fn the_dashboard_is_well_formed() {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    assert!(dashboard["title"].is_string() && dashboard["uid"].is_string());
    assert!(dashboard["schemaVersion"].as_u64().unwrap() >= 36);
    let variables = dashboard["templating"]["list"].as_array().unwrap();
    assert_eq!(variables[0]["name"], "datasource");
    assert_eq!(variables[0]["type"], "datasource");
    let (mut ids, mut places) = (BTreeSet::new(), BTreeSet::new());
    for panel in dashboard["panels"].as_array().unwrap() {
        let title = panel["title"].as_str().unwrap();
        assert!(ids.insert(panel["id"].as_u64().unwrap()), "{title}: its number is taken");
        let [x, y, w, h] =
            ["x", "y", "w", "h"].map(|side| panel["gridPos"][side].as_u64().unwrap());
        assert!(w > 0 && h > 0 && x + w <= 24, "{title} lies outside");
        for place in (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y))) {
            assert!(places.insert(place), "{title} lies on another");
        }
        if panel["type"] == "row" {
            continue;
        }
        assert!(["stat", "timeseries"].contains(&panel["type"].as_str().unwrap()), "{title}");
        assert!(panel["description"].is_string(), "{title} is not explained");
        for asked in panel["targets"].as_array().unwrap().iter().chain([panel]) {
            assert_eq!(asked["datasource"]["uid"], "${datasource}", "{title}");
        }
    }
}
