//! A paired run: two systems take turns in the order A B B A, with a disk probe between slices.
//!
//! * A *pair* is a slice of ours and one of the peer's, one right after the other. Reversing the
//!   order cancels drift of the machine.
//! * A pair is *disturbed* if the disk changed its speed before, between or after its slices, or if
//!   other processes used CPU time. It is dropped and counted, and another one is measured, up to
//!   twice the wanted number.

use crate::cpu_time::CpuTicks;
use crate::error::BenchError;
use crate::probe::Probe;
use crate::statistics::Slice;

/// Two slices that may be compared.
pub(crate) struct Pair {
    pub(crate) ours: Slice,
    pub(crate) peer: Slice,
}

/// The pairs that a paired run has measured.
#[derive(Default)]
pub(crate) struct PairedRun {
    pub(crate) pairs: Vec<Pair>,
    pub(crate) disturbed: Vec<Pair>,
    /// Processes of the measured systems, which do not count as a disturbance.
    pub(crate) servers: Vec<u32>,
}

/// A pair is disturbed if the probe saw times around it that differ by more than this factor.
pub(crate) const DISTURBED: f64 = 1.35;

/// With fewer undisturbed pairs than this, the disturbed ones are counted too.
pub(crate) const PAIRS_MIN: usize = 3;

/// Measures one slice of one system.
pub(crate) type Turn<'a> = &'a mut dyn FnMut() -> Result<Slice, BenchError>;

impl PairedRun {
    /// Whether there are `wanted` undisturbed pairs, or twice as many pairs in all.
    pub(crate) fn is_decided(&self, wanted: usize) -> bool {
        self.pairs.len() >= wanted || self.pairs.len() + self.disturbed.len() >= 2 * wanted
    }

    /// Measures two pairs, in the order ours, peer, peer, ours.
    pub(crate) fn round(
        &mut self,
        probe: &mut Probe,
        ours: Turn<'_>,
        peer: Turn<'_>,
    ) -> Result<(), BenchError> {
        let mut before = probe.measure()?;
        for is_ours_first in [true, false] {
            let ticks = CpuTicks::now(&self.servers);
            let turns: [Turn<'_>; 2] = if is_ours_first { [ours, peer] } else { [peer, ours] };
            let [first, second] = turns;
            let first = with_cpu(first)?;
            let between = probe.measure()?;
            let second = with_cpu(second)?;
            let after = probe.measure()?;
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

    /// Returns the pairs that count for the result.
    pub(crate) fn counted_pairs(&self) -> Vec<&Pair> {
        let disturbed = if self.is_dropping() { &[][..] } else { &self.disturbed };
        self.pairs.iter().chain(disturbed).collect()
    }

    /// Whether enough pairs are left without those that were disturbed.
    pub(crate) fn is_dropping(&self) -> bool {
        self.pairs.len() >= PAIRS_MIN
    }
}

/// Measures a slice. If it reports no CPU time of servers, it gets that of this process.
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
                ..Slice::default()
            })
        };
        let mut paired = PairedRun::default();
        paired.round(&mut probe, &mut || slice(1), &mut || slice(2)).unwrap();
        assert_eq!(*order.borrow(), [1, 2, 2, 1]);
        let pairs = paired.pairs.iter().chain(&paired.disturbed);
        assert_eq!(
            pairs.filter(|pair| (pair.ours.entries, pair.peer.entries) == (1, 2)).count(),
            2
        );
        assert_eq!(paired.counted_pairs().len(), 2, "too few to drop any");
    }

    /// A disk that is twice as slow after a slice as before it disturbs the pair.
    #[test]
    fn a_disk_that_changes_disturbs() {
        assert!(is_calm(&[100.0, 110.0, 95.0]));
        assert!(!is_calm(&[100.0, 200.0, 100.0]));
    }
}
