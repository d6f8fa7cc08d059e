//! The figures of a run: how its calls ended, and how large the members became.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::kinds::KINDS;
use super::{MEMBERS, Plan, quota_bytes};

/// The figures of a run, which print as tables.
#[derive(Clone, Debug)]
pub struct Report {
    plan: Plan,
    pub(super) kinds: Table,
    pub(super) encodings: Table,
    pub(super) bystanders: Table,
    /// The kind of requests that each client is sending.
    pub(super) under_way: BTreeMap<usize, &'static str>,
    pub(super) peak_bytes: [usize; MEMBERS],
    /// The size of the present keys, at regular times.
    pub(super) key_bytes: Vec<usize>,
    pub(super) database_bytes_max: usize,
    /// The size of the full store, and that of the emptied one.
    pub(super) ending_bytes: Option<[usize; 2]>,
    pub(super) term: u64,
    renewal_gap_max: Duration,
}

type Table = BTreeMap<&'static str, Row>;

#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    answered: usize,
    refused: BTreeMap<String, usize>,
    abandoned: usize,
    longest: Duration,
}

/// How a call has ended.
#[derive(Clone)]
pub(super) enum End {
    Answered,
    Refused(String),
    /// The client has left before the end of the answer.
    Abandoned,
}

/// The length of a refusal in the table.
const REASON_CHARS_MAX: usize = 90;

impl Row {
    pub(super) fn add(&mut self, end: End, time: Duration) {
        self.longest = self.longest.max(time);
        match end {
            End::Answered => self.answered += 1,
            End::Abandoned => self.abandoned += 1,
            End::Refused(text) => {
                let reason = text.trim().chars().take(REASON_CHARS_MAX).collect();
                *self.refused.entry(reason).or_default() += 1;
            }
        }
    }
}

impl Report {
    pub(super) const fn new(plan: Plan) -> Self {
        Self {
            plan,
            kinds: Table::new(),
            encodings: Table::new(),
            bystanders: Table::new(),
            under_way: BTreeMap::new(),
            peak_bytes: [0; MEMBERS],
            key_bytes: Vec::new(),
            database_bytes_max: 0,
            ending_bytes: None,
            term: 0,
            renewal_gap_max: Duration::ZERO,
        }
    }

    pub(super) fn note_gap(&mut self, gap: Duration) {
        self.renewal_gap_max = self.renewal_gap_max.max(gap);
    }

    pub(super) fn kinds_under_way(&self) -> Vec<&'static str> {
        self.under_way.values().copied().collect()
    }

    /// The ways in which the load or the store was not the planned one.
    pub(super) fn objections(&self) -> Vec<String> {
        let untried = KINDS.iter().filter(|(name, _)| !self.kinds.contains_key(name));
        let mut all: Vec<_> = untried.map(|(name, _)| format!("never tried: {name}")).collect();
        let mut reasons = self.kinds.values().flat_map(|row| row.refused.keys());
        let locked_out = reasons.find(|it| it.contains("auth token") || it.contains("permission"));
        all.extend(locked_out.map(|reason| format!("the clients were not let in: {reason}")));
        let (mean, planned) = (self.mean_key_bytes(), self.plan.store_bytes);
        if mean < planned / 4 * 3 {
            all.push(format!("the keys had {mean} bytes on average: expected about {planned}"));
        }
        // Each member admits writes by itself, so together they may pass the quota somewhat.
        let (largest, quota) = (self.database_bytes_max, quota_bytes(planned));
        if largest > 2 * quota {
            all.push(format!("the store has grown to {largest} bytes: the quota is {quota}"));
        }
        if self.peak_bytes.contains(&0) {
            all.push("the memory of a member is unknown: /proc has no VmHWM".to_owned());
        }
        all
    }

    fn mean_key_bytes(&self) -> usize {
        self.key_bytes.iter().sum::<usize>() / self.key_bytes.len().max(1)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_table(f, "costly requests", &self.kinds)?;
        write_table(f, "their encodings", &self.encodings)?;
        write_table(f, "well-behaved clients", &self.bystanders)?;
        writeln!(f, "longest gap between answered renewals: {:.2?}", self.renewal_gap_max)?;
        let least = self.key_bytes.iter().copied().min().unwrap_or(0);
        let [mean, least] = [self.mean_key_bytes(), least].map(megabytes);
        writeln!(f, "keys: {mean} on average, at least {least}")?;
        let [largest, quota] =
            [self.database_bytes_max, quota_bytes(self.plan.store_bytes)].map(megabytes);
        writeln!(f, "store with history: at most {largest}, with a quota of {quota}")?;
        if let Some([full, emptied]) = self.ending_bytes.map(|sizes| sizes.map(megabytes)) {
            writeln!(f, "at the end: filled to {full}, emptied to {emptied}, takes writes")?;
        }
        write!(f, "peak memory:")?;
        for (member, bytes) in self.peak_bytes.iter().enumerate() {
            write!(f, " n{} {} MiB,", member + 1, bytes >> 20)?;
        }
        write!(f, " with a limit of {} MiB", self.plan.memory_bytes_max >> 20)
    }
}

fn write_table(f: &mut fmt::Formatter<'_>, title: &str, table: &Table) -> fmt::Result {
    writeln!(f, "{title:24} answered  refused abandoned  longest  most frequent refusal")?;
    for (name, Row { answered, refused, abandoned, longest }) in table {
        let reason = refused.iter().max_by_key(|(_, count)| **count).map_or("", |(text, _)| text);
        let (refused, longest) = (refused.values().sum::<usize>(), longest.as_secs_f64());
        writeln!(
            f,
            "  {name:22} {answered:8} {refused:8} {abandoned:9} {longest:6.2} s  {reason}"
        )?;
    }
    Ok(())
}

fn megabytes(bytes: usize) -> String {
    format!("{}.{} MB", bytes / 1_000_000, bytes / 100_000 % 10)
}
