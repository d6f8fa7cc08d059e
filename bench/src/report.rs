//! Rows of figures, for programs and for people.

use core::fmt::{self, Write};

use serde_json::{Value, json};

use crate::histogram::Histogram;
use crate::paired_run::{Duel, Pair};
use crate::statistics::{Slice, median, percentile};

/// All that a run found.
pub(crate) struct Report {
    pub(crate) rows: Vec<Row>,
    pub(crate) machine: Value,
    pub(crate) conditions: Value,
    /// What clients saw while something happened, if that was recorded.
    pub(crate) time_line: Option<Value>,
}

/// One comparison.
pub(crate) struct Row {
    name: String,
    unit: &'static str,
    ours: f64,
    target: Target,
    peer: Option<Rival>,
}

/// The other system, and the result.
struct Rival {
    name: &'static str,
    /// Nothing if the peer was not there.
    outcome: Option<Outcome>,
}

struct Outcome {
    peer: f64,
    /// Ours by the peer's: the median of the pairs, and the quarters of them below and above.
    ratio: f64,
    ratio_low: f64,
    ratio_high: f64,
    pairs: usize,
    disturbed: usize,
    is_dropping: bool,
    our_times: Histogram,
    peer_times: Histogram,
}

/// What the ratio should be; without a peer, what ours should be.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Target {
    AtMost(f64),
    AtLeast(f64),
    /// For information only.
    None,
}

impl Row {
    /// Compares a figure of the slices of a duel, pair by pair, so that a slow minute of the whole
    /// machine affects both.
    pub(crate) fn compare(
        (name, unit): (String, &'static str),
        (duel, peer): (&Duel, &'static str),
        figure: fn(&Slice) -> f64,
        target: Target,
    ) -> Self {
        let pairs = duel.judged();
        let outcome = (!pairs.is_empty()).then(|| Outcome::of(duel, &pairs, figure));
        let ours = median(pairs.iter().map(|pair| figure(&pair.ours)));
        Self { name, unit, ours, target, peer: Some(Rival { name: peer, outcome }) }
    }

    /// Compares two figures that were seen once.
    pub(crate) fn once(
        (name, unit): (String, &'static str),
        (ours, peer, peer_name): (f64, f64, &'static str),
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
        let peer = Some(Rival { name: peer_name, outcome: Some(outcome) });
        Self { name, unit, ours, target, peer }
    }

    /// A figure without a peer.
    pub(crate) fn alone((name, unit): (String, &'static str), ours: f64, target: Target) -> Self {
        Self { name, unit, ours, target, peer: None }
    }

    fn outcome(&self) -> Option<&Outcome> {
        self.peer.as_ref()?.outcome.as_ref()
    }

    /// Whether the target is met; `None` without a duel.
    fn met(&self) -> Option<bool> {
        let judged = match &self.peer {
            None => self.ours,
            Some(rival) => rival.outcome.as_ref()?.ratio,
        };
        match self.target {
            Target::AtMost(most) => Some(judged <= most),
            Target::AtLeast(least) => Some(judged >= least),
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
        let told = |text: fn(&Outcome) -> String| outcome.map_or_else(|| "-".into(), text);
        [
            self.name.clone(),
            self.unit.into(),
            figure(self.ours),
            told(|outcome| figure(outcome.peer)),
            self.peer.as_ref().map_or("", |peer| peer.name).into(),
            told(|outcome| format!("{:.2}", outcome.ratio)),
            told(|outcome| format!("{:.2}..{:.2}", outcome.ratio_low, outcome.ratio_high)),
            target,
            met.into(),
            told(|outcome| {
                // Where too few were left to drop any, the verdict stands on shaky ground.
                let mark = if outcome.is_dropping { "" } else { " disturbed" };
                format!("{} (-{}){mark}", outcome.pairs, outcome.dropped())
            }),
        ]
    }
}

impl Outcome {
    fn of(duel: &Duel, pairs: &[&Pair], figure: fn(&Slice) -> f64) -> Self {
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
            disturbed: duel.disturbed.len(),
            is_dropping: duel.is_dropping(),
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
        Slice { entries: 1, took: Duration::from_millis(ms), times, cpu: Duration::ZERO }
    }

    fn duel(pairs: &[(u64, u64)]) -> Duel {
        let pair = |(ours, peer): &(u64, u64)| Pair { ours: slice(*ours), peer: slice(*peer) };
        Duel { pairs: pairs.iter().map(pair).collect(), ..Duel::default() }
    }

    /// Ratios are taken pair by pair: a slow minute of the machine changes none of them.
    #[test]
    fn a_minute_in_which_everything_is_slow_changes_no_ratio() {
        let duel = duel(&[(100, 100), (900, 900), (102, 100)]);
        let what = ("append".into(), "ms");
        let row = Row::compare(what, (&duel, "bare loop"), Slice::took_ms, Target::AtMost(1.15));
        assert!((row.outcome().unwrap().ratio - 1.0).abs() < 1e-9);
        assert_eq!(row.met(), Some(true));
        assert_eq!(row.json()["target"], 1.15);
        assert_eq!(row.json()["our_times"]["count"], 3);
    }

    /// A peer that is not there leaves its row with nulls, and no verdict.
    #[test]
    fn without_a_peer_there_is_no_verdict() {
        let (what, target) = (("append".into(), "1/s"), Target::AtLeast(1.3));
        let row = Row::compare(what, (&Duel::default(), "raft-engine"), Slice::rate, target);
        assert_eq!(row.json()["peer"], Value::Null);
        assert_eq!(row.json()["peer_name"], "raft-engine");
        assert_eq!(row.met(), None);
    }
}
