//! Two contestants by turns: A B B A, with a look at the disk between any two slices.
//!
//! * A *pair* is a slice of ours and one of the peer's, one right after the other. Turning the
//!   order around takes out what drifts.
//! * A pair is *disturbed* if the disk was not the same before, between and after its slices, or if
//!   other processes used CPU time. It is dropped and counted, and another one is measured, within
//!   limits.

use crate::cpu_time::CpuTicks;
use crate::error::BenchError;
use crate::probe::Probe;
use crate::statistics::Slice;

/// Two slices that may be compared.
pub(crate) struct Pair {
    pub(crate) ours: Slice,
    pub(crate) peer: Slice,
}

/// What a duel came to.
#[derive(Default)]
pub(crate) struct Duel {
    pub(crate) pairs: Vec<Pair>,
    pub(crate) disturbed: Vec<Pair>,
    /// Processes of the contestants, which do not count as a disturbance.
    pub(crate) servers: Vec<u32>,
}

/// A pair is disturbed if the probe saw times around it that differ by more than this factor.
pub(crate) const DISTURBED: f64 = 1.35;

/// With fewer pairs than this, nothing is said: all of them are taken, the disturbed ones too.
pub(crate) const PAIRS_MIN: usize = 3;

/// One slice of a contestant.
pub(crate) type Turn<'a> = &'a mut dyn FnMut() -> Result<Slice, BenchError>;

impl Duel {
    /// Whether this many pairs are there, or as many were disturbed as can be waited for.
    pub(crate) fn is_decided(&self, wanted: usize) -> bool {
        self.pairs.len() >= wanted || self.pairs.len() + self.disturbed.len() >= 2 * wanted
    }

    /// Four slices: two pairs.
    pub(crate) fn round(
        &mut self,
        probe: &mut Probe,
        ours: Turn<'_>,
        peer: Turn<'_>,
    ) -> Result<(), BenchError> {
        let mut before = probe.look()?;
        for is_ours_first in [true, false] {
            let ticks = CpuTicks::now(&self.servers);
            let turns: [Turn<'_>; 2] = if is_ours_first { [ours, peer] } else { [peer, ours] };
            let [first, second] = turns;
            let first = with_cpu(first)?;
            let between = probe.look()?;
            let second = with_cpu(second)?;
            let after = probe.look()?;
            let (ours, peer) = if is_ours_first { (first, second) } else { (second, first) };
            let pair = Pair { ours, peer };
            let times = [before, between, after];
            let is_calm =
                is_calm(&times) && !ticks.is_disturbed_until(CpuTicks::now(&self.servers));
            if is_calm { &mut self.pairs } else { &mut self.disturbed }.push(pair);
            before = after;
        }
        Ok(())
    }

    /// The pairs to be judged by.
    pub(crate) fn judged(&self) -> Vec<&Pair> {
        let disturbed = if self.is_dropping() { &[][..] } else { &self.disturbed };
        self.pairs.iter().chain(disturbed).collect()
    }

    /// Whether enough pairs are left without those that were disturbed.
    pub(crate) fn is_dropping(&self) -> bool {
        self.pairs.len() >= PAIRS_MIN
    }
}

/// A slice, with the CPU time of this process, unless that of the servers is known.
pub(crate) fn with_cpu(turn: Turn<'_>) -> Result<Slice, BenchError> {
    let before = CpuTicks::now(&[]);
    let slice = turn()?;
    let own = before.own_until(CpuTicks::now(&[]));
    Ok(Slice { cpu: if slice.cpu.is_zero() { own } else { slice.cpu }, ..slice })
}

fn is_calm(times: &[f64]) -> bool {
    let most = times.iter().copied().fold(0.0, f64::max);
    let least = times.iter().copied().fold(f64::INFINITY, f64::min);
    most <= least * DISTURBED
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::histogram::Histogram;

    /// This system is measured first and last, and each pair has the right slices.
    #[test]
    fn slices_come_in_the_order_a_b_b_a() {
        let directory = tempfile::tempdir().unwrap();
        let mut probe = Probe::new(directory.path()).unwrap();
        let order = std::cell::RefCell::new(Vec::new());
        let slice = |who: u64| {
            order.borrow_mut().push(who);
            Ok(Slice {
                entries: who,
                took: Duration::ZERO,
                times: Histogram::default(),
                cpu: Duration::ZERO,
            })
        };
        let mut duel = Duel::default();
        duel.round(&mut probe, &mut || slice(1), &mut || slice(2)).unwrap();
        assert_eq!(*order.borrow(), [1, 2, 2, 1]);
        let pairs = duel.pairs.iter().chain(&duel.disturbed);
        assert_eq!(
            pairs.filter(|pair| (pair.ours.entries, pair.peer.entries) == (1, 2)).count(),
            2
        );
        assert_eq!(duel.judged().len(), 2, "too few to drop any");
    }

    /// A disk that is twice as slow after a slice as before it disturbs the pair.
    #[test]
    fn a_disk_that_changes_disturbs() {
        assert!(is_calm(&[100.0, 110.0, 95.0]));
        assert!(!is_calm(&[100.0, 200.0, 100.0]));
    }
}
