//! `Absences`: when a member may have applied entries long after they were committed, because it
//! was paused, cut off or behind.

use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct Absences {
    /// When the member first had all committed entries. It does not know the age of those.
    replayed_at: Option<u64>,
    /// It has applied all entries that were committed before this time.
    pub(super) confirmed: u64,
    /// The beginning and the end of each absence, oldest first.
    past: VecDeque<[u64; 2]>,
}

/// A member catches up this often, and is absent if it has not for the second time.
const CONFIRM_MILLIS: [u64; 2] = [1000, 4000];

const ABSENCES_MAX: usize = 64;

impl Absences {
    pub(super) const fn new(now: u64) -> Self {
        Self { replayed_at: None, confirmed: now, past: VecDeque::new() }
    }

    pub(super) const fn is_due(&self, now: u64) -> bool {
        now >= self.confirmed + CONFIRM_MILLIS[0]
    }

    /// Notes that the member has caught up with the entries of the time `began`.
    pub(super) fn confirm(&mut self, began: u64, now: u64) {
        self.past.extend(self.replayed_at.and_then(|_| self.present(now)));
        if self.past.len() > ABSENCES_MAX {
            self.past[1][0] = self.past[0][0];
            self.past.pop_front();
        }
        self.replayed_at.get_or_insert(now);
        self.confirmed = began;
    }

    pub(super) fn present(&self, now: u64) -> Option<[u64; 2]> {
        let since = self.confirmed.max(self.replayed_at.unwrap_or(0));
        (now > since + CONFIRM_MILLIS[1]).then_some([since, now])
    }

    pub(super) fn is_replayed(&self, applied_at: u64) -> bool {
        self.replayed_at.is_none_or(|at| applied_at <= at)
    }

    /// The span of the absences in which any entries between these two times were applied.
    pub(super) fn around(&self, [first, last]: [u64; 2], now: u64) -> Option<[u64; 2]> {
        let all = self.past.iter().copied().chain(self.present(now));
        let met = all.filter(|[from, to]| from + CONFIRM_MILLIS[0] < last && first <= *to);
        met.reduce(|[from, _], [_, to]| [from, to])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_absences_are_joined_and_not_forgotten() {
        let mut absences = Absences::new(0);
        (1..=100).for_each(|number| absences.confirm(number * 9000, number * 9000));
        assert_eq!(absences.past.len(), ABSENCES_MAX);
        let began = [10_000, 10_001, 90_000, 900_000, 903_000]
            .map(|at| Some(absences.around([at; 2], 904_000)?[0]));
        assert_eq!(began, [None, Some(9000), Some(9000), Some(891_000), None]);
    }
}
