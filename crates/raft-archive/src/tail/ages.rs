//! `Ages`: when writes were applied, in bounded memory and also after the tail has dropped them.

/// Runs of writes, oldest first: the index of the last one, and the time of the first.
#[derive(Debug, Default)]
pub(super) struct Ages(Vec<(u64, u64)>);

/// The writes within this time make one run.
const RUN_MILLIS: u64 = 250;

const RUNS_MAX: usize = 512;

impl Ages {
    pub(super) fn push(&mut self, index: u64, millis: u64) {
        let (index, runs) = (index.max(self.last()), &mut self.0);
        match runs.last_mut() {
            Some((last, began)) if millis.saturating_sub(*began) < RUN_MILLIS => *last = index,
            _ => runs.push((index, millis)),
        }
        if runs.len() > RUNS_MAX {
            // The two runs are joined that are shortest in relation to their age.
            let ratio = |at: &usize| (millis - runs[at + 2].1) / (runs[at + 2].1 - runs[*at].1);
            let at = (0..runs.len() - 2).max_by_key(ratio).unwrap_or(0);
            runs[at].0 = runs.remove(at + 1).0;
        }
    }

    /// The index of the last write.
    pub(super) fn last(&self) -> u64 {
        self.0.last().map_or(0, |(index, _)| *index)
    }

    /// The time of the first write after this entry, or a little earlier.
    pub(super) fn first_after(&self, index: u64) -> Option<u64> {
        self.0.get(self.0.partition_point(|(last, _)| *last <= index)).map(|(_, began)| *began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_age_is_never_too_low_and_at_most_a_twentieth_too_high() {
        let mut ages = Ages::default();
        (1..=20_000).for_each(|index| ages.push(index, 50 * index));
        assert_eq!((ages.0.len(), ages.first_after(20_000)), (RUNS_MAX, None));
        for index in 1..=20_000 {
            let excess = 50 * index - ages.first_after(index - 1).unwrap();
            assert!(excess < RUN_MILLIS + 50 * (20_000 - index) / 20, "{index}: {excess}");
        }
    }

    #[test]
    fn writes_within_a_quarter_of_a_second_have_one_age() {
        let mut ages = Ages::default();
        for at in [0, 249, 250] {
            ages.push(at, at);
        }
        assert_eq!(ages.0, [(249, 0), (250, 250)]);
    }

    #[test]
    fn a_burst_of_new_writes_does_not_blur_the_ages_of_old_ones() {
        let mut ages = Ages::default();
        (0..300).for_each(|index| ages.push(index, 1_000_000 * index));
        (300..=511).for_each(|index| ages.push(index, 300_000_000 + 250 * index));
        ages.push(512, 301_000_000);
        assert_eq!(ages.0[299], (299, 299_000_000));
    }
}
