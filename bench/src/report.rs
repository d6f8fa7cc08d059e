//! Rows of figures, for programs and for people.

use core::fmt::{self, Write};
use std::borrow::Cow;

use serde_json::{Value, json};

use crate::histogram::Histogram;
use crate::paired_run::{Pair, PairedRun};
use crate::statistics::{Slice, median, percentile};

/// All that a run found.
pub(crate) struct Report {
    pub(crate) rows: Vec<Row>,
    pub(crate) machine: Value,
    pub(crate) conditions: Value,
    /// What clients saw while something happened, if that was recorded.
    pub(crate) time_line: Option<Value>,
}

/// A figure that was measured once: its name, its unit, its value, and the target for its ratio.
pub(crate) type Figure = (Cow<'static, str>, &'static str, f64, Target);

/// One comparison.
pub(crate) struct Row {
    name: String,
    unit: &'static str,
    ours: f64,
    target: Target,
    peer: Option<Comparison>,
}

/// The other system, and the result.
struct Comparison {
    name: &'static str,
    /// `None` if the peer was not measured.
    outcome: Option<Outcome>,
}

struct Outcome {
    peer: f64,
    /// Ours divided by the peer's: the median over the pairs, then the lower and upper quartiles.
    ratio: f64,
    ratio_low: f64,
    ratio_high: f64,
    pairs: usize,
    disturbed: usize,
    is_dropping: bool,
    our_times: Histogram,
    peer_times: Histogram,
}

/// The bound for the ratio; without a peer, for our own figure.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
    /// For information only.
    None,
}

impl Row {
    /// Compares one figure of a paired run, pair by pair, so that a slow minute of the whole
    /// machine affects both systems.
    pub(crate) fn compare(
        name: String,
        unit: &'static str,
        paired: &PairedRun,
        peer: &'static str,
        figure: fn(&Slice) -> f64,
        target: Target,
    ) -> Self {
        let pairs = paired.counted_pairs();
        let outcome = (!pairs.is_empty()).then(|| Outcome::from_pairs(paired, &pairs, figure));
        let ours = median(pairs.iter().map(|pair| figure(&pair.ours)));
        Self { name, unit, ours, target, peer: Some(Comparison { name: peer, outcome }) }
    }

    /// Compares two figures that were measured once.
    pub(crate) fn once(
        name: String,
        unit: &'static str,
        ours: f64,
        peer: f64,
        peer_name: &'static str,
        target: Target,
    ) -> Self {
        let ratio = ours / peer;
        let outcome = Outcome {
            peer,
            ratio,
            ratio_low: ratio,
            ratio_high: ratio,
            pairs: 1,
            disturbed: 0,
            is_dropping: true,
            our_times: Histogram::default(),
            peer_times: Histogram::default(),
        };
        let peer = Some(Comparison { name: peer_name, outcome: Some(outcome) });
        Self { name, unit, ours, target, peer }
    }

    /// A figure without a peer.
    pub(crate) fn alone(name: String, unit: &'static str, ours: f64, target: Target) -> Self {
        Self { name, unit, ours, target, peer: None }
    }

    fn outcome(&self) -> Option<&Outcome> {
        self.peer.as_ref()?.outcome.as_ref()
    }

    /// Whether the target is met; `None` without a target, or if the peer was not measured.
    fn met(&self) -> Option<bool> {
        let value = match &self.peer {
            None => self.ours,
            Some(comparison) => comparison.outcome.as_ref()?.ratio,
        };
        match self.target {
            Target::AtMost(most) => Some(value <= most),
            Target::AtLeast(least) => Some(value >= least),
            Target::None => None,
        }
    }

    fn json(&self) -> Value {
        let (bound, target) = match self.target {
            Target::AtMost(most) => (Some("at most"), Some(most)),
            Target::AtLeast(least) => (Some("at least"), Some(least)),
            Target::None => (None, None),
        };
        let outcome = self.outcome();
        let timed = outcome.filter(|outcome| outcome.our_times.count() > 0);
        json!({
            "name": self.name,
            "unit": self.unit,
            "ours": self.ours,
            "peer": outcome.map(|outcome| outcome.peer),
            "peer_name": self.peer.as_ref().map(|peer| peer.name),
            "ratio": outcome.map(|outcome| outcome.ratio),
            "ratio_quarters": outcome.map(|outcome| [outcome.ratio_low, outcome.ratio_high]),
            "bound": bound,
            "target": target,
            "met": self.met(),
            "pairs": outcome.map(|outcome| outcome.pairs),
            "pairs_disturbed": outcome.map(|outcome| outcome.disturbed),
            "pairs_dropped": outcome.map(Outcome::dropped),
            "our_times": timed.map(|outcome| outcome.our_times.json()),
            "peer_times": timed.map(|outcome| outcome.peer_times.json()),
        })
    }

    fn cells(&self) -> [String; COLUMNS] {
        let target = match self.target {
            Target::AtMost(most) => format!("<= {most}"),
            Target::AtLeast(least) => format!(">= {least}"),
            Target::None => String::new(),
        };
        let met = self.met().map_or("", |met| if met { "yes" } else { "NO" });
        let outcome = self.outcome();
        let cell = |text: fn(&Outcome) -> String| outcome.map_or_else(|| "-".into(), text);
        [
            self.name.clone(),
            self.unit.into(),
            figure(self.ours),
            cell(|outcome| figure(outcome.peer)),
            self.peer.as_ref().map_or("", |peer| peer.name).into(),
            cell(|outcome| format!("{:.2}", outcome.ratio)),
            cell(|outcome| format!("{:.2}..{:.2}", outcome.ratio_low, outcome.ratio_high)),
            target,
            met.into(),
            cell(|outcome| {
                // The mark warns that disturbed pairs were counted because too few others were
                // left.
                let mark = if outcome.is_dropping { "" } else { " disturbed" };
                format!("{} (-{}){mark}", outcome.pairs, outcome.dropped())
            }),
        ]
    }
}

impl Outcome {
    fn from_pairs(paired: &PairedRun, pairs: &[&Pair], figure: fn(&Slice) -> f64) -> Self {
        let ratios: Vec<f64> =
            pairs.iter().map(|pair| figure(&pair.ours) / figure(&pair.peer)).collect();
        let at = |percent| percentile(ratios.iter().copied(), percent);
        let (mut our_times, mut peer_times) = (Histogram::default(), Histogram::default());
        for pair in pairs {
            our_times.add(&pair.ours.times);
            peer_times.add(&pair.peer.times);
        }
        Self {
            peer: median(pairs.iter().map(|pair| figure(&pair.peer))),
            ratio: at(50),
            ratio_low: at(25),
            ratio_high: at(75),
            pairs: pairs.len(),
            disturbed: paired.disturbed.len(),
            is_dropping: paired.is_dropping(),
            our_times,
            peer_times,
        }
    }
}

impl Outcome {
    const fn dropped(&self) -> usize {
        if self.is_dropping { self.disturbed } else { 0 }
    }
}

impl Report {
    pub(crate) fn json(&self) -> Value {
        let rows: Vec<Value> = self.rows.iter().map(Row::json).collect();
        json!({
            "rows": rows,
            "machine": self.machine,
            "conditions": self.conditions,
            "time_line": self.time_line,
        })
    }
}

const COLUMNS: usize = 10;

const HEADINGS: [&str; COLUMNS] =
    ["", "unit", "ours", "peer", "", "ratio", "quarters", "target", "met", "pairs"];

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = vec![HEADINGS.map(Into::into)];
        lines.extend(self.rows.iter().map(Row::cells));
        let mut widths = [0; COLUMNS];
        for line in &lines {
            for (width, cell) in widths.iter_mut().zip(line) {
                *width = cell.len().max(*width);
            }
        }
        for line in &lines {
            let mut text = String::new();
            for (at, (width, cell)) in widths.iter().zip(line).enumerate() {
                // Words to the left, numbers to the right.
                match at {
                    0 | 1 | 4 | 8 => write!(text, "{cell:<width$}  ")?,
                    _ => write!(text, "{cell:>width$}  ")?,
                }
            }
            writeln!(f, "{}", text.trim_end())?;
        }
        writeln!(f, "\nmachine: {}\nconditions: {}", self.machine, self.conditions)
    }
}

/// Three significant digits.
fn figure(number: f64) -> String {
    match number {
        large if large >= 1000.0 => format!("{:.1} k", large / 1000.0),
        medium if medium >= 10.0 => format!("{medium:.0}"),
        small => format!("{small:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn slice(ms: u64) -> Slice {
        let mut times = Histogram::default();
        times.record(Duration::from_millis(ms));
        Slice { entries: 1, took: Duration::from_millis(ms), times, ..Slice::default() }
    }

    fn paired_run(pairs: &[(u64, u64)]) -> PairedRun {
        let pair = |(ours, peer): &(u64, u64)| Pair { ours: slice(*ours), peer: slice(*peer) };
        PairedRun { pairs: pairs.iter().map(pair).collect(), ..PairedRun::default() }
    }

    /// Ratios are taken pair by pair: a slow minute of the machine changes none of them.
    #[test]
    fn a_minute_in_which_everything_is_slow_changes_no_ratio() {
        let paired = paired_run(&[(100, 100), (900, 900), (102, 100)]);
        let (name, target) = ("append".into(), Target::AtMost(1.15));
        let row = Row::compare(name, "ms", &paired, "bare loop", Slice::took_ms, target);
        assert!((row.outcome().unwrap().ratio - 1.0).abs() < 1e-9);
        assert_eq!(row.met(), Some(true));
        assert_eq!(row.json()["target"], 1.15);
        assert_eq!(row.json()["our_times"]["count"], 3);
    }

    /// The row of a peer that was not measured has nulls, and its target is neither met nor missed.
    #[test]
    fn without_a_peer_a_target_is_neither_met_nor_missed() {
        let (name, target) = ("append".into(), Target::AtLeast(1.3));
        let row =
            Row::compare(name, "1/s", &PairedRun::default(), "raft-engine", Slice::rate, target);
        assert_eq!(row.json()["peer"], Value::Null);
        assert_eq!(row.json()["peer_name"], "raft-engine");
        assert_eq!(row.met(), None);
    }
}
