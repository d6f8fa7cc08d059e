//! The table of `results.md`: what came of which fault, counted.

use core::fmt::Write as _;
use std::collections::BTreeMap;

use super::rules::FaultKind;

/// What a fault hits; the more important first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Row {
    Lock,
    Super,
    Header,
    Last,
    Checkpoint,
    Frame,
    Metadata,
    Command,
    CommandOfOne,
    OldCommand,
    Behind,
    Waiting,
    Data,
    Manifest,
    OldSnapshot,
}

/// What came of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Whole,
    Repaired,
    Torn,
    Shorter,
    Refused,
}

impl Row {
    const fn text(self) -> &'static str {
        match self {
            Self::Lock => "`LOCK`",
            Self::Super => "`SUPER`, a copy of four",
            Self::Header => "segment: a copy of its header",
            Self::Last => "segment: batches for which nothing speaks",
            Self::Checkpoint => "segment: Checkpoint",
            Self::Frame => "segment: header or table of a batch",
            Self::Metadata => "segment: payload of a membership or a snapshot record",
            Self::Command => "segment: payload of a command, three members",
            Self::CommandOfOne => "segment: payload of a command, one member",
            Self::OldCommand => "segment: payload of a command that is covered or replaced",
            Self::Behind => "segment: behind a batch",
            Self::Waiting => "segment without a batch, or file that will be one",
            Self::Data => "snapshot that the log names: data",
            Self::Manifest => "snapshot that the log names: manifest",
            Self::OldSnapshot => "snapshot before it",
        }
    }
}

impl Outcome {
    const fn text(self) -> &'static str {
        match self {
            Self::Whole => "whole",
            Self::Repaired => "repaired",
            Self::Torn => "torn",
            Self::Shorter => "shorter",
            Self::Refused => "refused",
        }
    }
}

const COLUMNS: [&str; 5] =
    ["bit flipped", "block of zeros", "block unreadable", "file cut off", "file missing"];

const fn column(kind: FaultKind) -> usize {
    match kind {
        FaultKind::Flip(_) => 0,
        FaultKind::Zeros(_) => 1,
        FaultKind::Unreadable(_) => 2,
        FaultKind::Cut(_) => 3,
        FaultKind::Missing => 4,
    }
}

#[derive(Default)]
pub(crate) struct Table(BTreeMap<Row, [BTreeMap<Outcome, u64>; COLUMNS.len()]>);

impl Table {
    pub(crate) fn count(&mut self, row: Row, kind: FaultKind, outcome: Outcome) {
        *self.0.entry(row).or_default()[column(kind)].entry(outcome).or_default() += 1;
    }

    /// As Markdown.
    pub(crate) fn text(&self) -> String {
        let mut text = format!("| | {} |\n|---|{}\n", COLUMNS.join(" | "), "---|".repeat(5));
        for (row, cells) in &self.0 {
            let _ = write!(text, "| {} |", row.text());
            for cell in cells {
                let counts = cell.iter().map(|(outcome, n)| format!("{} {n}", outcome.text()));
                let counts: Vec<_> = counts.collect();
                let counts = if counts.is_empty() { "–".into() } else { counts.join(", ") };
                let _ = write!(text, " {counts} |");
            }
            text.push('\n');
        }
        text
    }
}
