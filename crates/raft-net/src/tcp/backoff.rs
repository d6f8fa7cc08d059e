//! Delays between attempts to dial a node, and the use of additional addresses.

use std::time::Duration;

use raft_core::{Checksum, NodeId};
use tokio::sync::watch;
use tokio::time::sleep_until;

use super::peer::{DialAddress, Peer};
use super::{LocalNode, now};

/// Number of failed attempts, about one second, after which other addresses are tried.
const FALLBACK_ATTEMPTS: u32 = 6;

/// Exponential backoff with jitter, so that nodes do not dial in step.
pub(super) struct Backoff {
    pub(super) attempt: u32,
    redial_min: Duration,
    redial_max: Duration,
    /// The seed of the jitter, different for each pair of nodes.
    salt: Checksum,
}

impl Backoff {
    pub(super) fn new(local: &LocalNode, node: NodeId) -> Self {
        let salt = Checksum::of(&local.me.peer.incarnation.get().to_le_bytes());
        let salt = salt.extend(&node.get().to_le_bytes());
        let (redial_min, redial_max) = (local.config.redial_min, local.config.redial_max);
        Self { attempt: 0, redial_min, redial_max, salt }
    }

    pub(super) fn reset(&mut self) {
        self.attempt = 0;
    }

    /// Uses the maximum delay from now on.
    pub(super) fn use_max_delay(&mut self) {
        self.attempt = self.attempt.max(u32::BITS);
    }

    /// The additional address to try in this attempt, if any: every second attempt, after the node
    /// had time to restart.
    pub(super) fn fallback(&self, addresses: &[String]) -> Option<String> {
        let tries = self.attempt.checked_sub(FALLBACK_ATTEMPTS)?;
        let turn = usize::try_from(tries / 2).ok()?.checked_rem(addresses.len())?;
        (tries % 2 == 0).then(|| addresses[turn].clone())
    }

    /// The address to try in an attempt that is not for a fallback: the current one and the other
    /// addresses of the node take turns.
    pub(super) fn own_address(&self, current: &str, mut others: Vec<String>) -> String {
        others.retain(|other| other != current);
        others.insert(0, current.to_owned());
        // Fallbacks may take every second attempt from then on.
        let later = self.attempt.saturating_sub(FALLBACK_ATTEMPTS);
        let turn = usize::try_from(self.attempt - later.div_ceil(2)).unwrap_or_default();
        others.swap_remove(turn % others.len())
    }

    /// The next delay: between 50 % and 100 % of the doubled one.
    fn next(&mut self) -> Duration {
        let doubled = 1u32.checked_shl(self.attempt).unwrap_or(u32::MAX);
        let most = self.redial_min.saturating_mul(doubled).min(self.redial_max);
        self.attempt = self.attempt.saturating_add(1);
        let random = self.salt.extend(&self.attempt.to_le_bytes()).get();
        let part = f64::from(random) / f64::from(u32::MAX);
        most / 2 + (most / 2).mul_f64(part)
    }

    /// Waits for the next delay. Ends early if the node connects to us or its address changes, but
    /// not before the minimum, so that two nodes that keep closing each other's connections do not
    /// spin.
    pub(super) async fn wait(
        &mut self,
        peer: &Peer,
        dial_address: &mut watch::Receiver<DialAddress>,
    ) {
        let (begin, wait) = (now(), self.next());
        sleep_until(begin + wait.min(self.redial_min)).await;
        tokio::select! {
            () = sleep_until(begin + wait) => {}
            () = peer.inbound_connected.notified() => {}
            _ = dial_address.changed() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff() -> Backoff {
        let (redial_min, redial_max) = (Duration::from_millis(20), Duration::from_secs(1));
        Backoff { attempt: 0, redial_min, redial_max, salt: Checksum::of(b"n1 to n2") }
    }

    /// Delays double up to the maximum, each in the upper half of its step. A success resets them;
    /// a refusal uses the maximum immediately.
    #[test]
    fn waits_double_up_to_the_maximum() {
        let mut backoff = backoff();
        for step in [20, 40, 80, 160, 320, 640, 1000, 1000] {
            let (wait, most) = (backoff.next(), Duration::from_millis(step));
            assert!(wait >= most / 2 && wait <= most, "{wait:?} in the step of {step} ms");
        }
        backoff.reset();
        assert!(backoff.next() <= Duration::from_millis(20));
        backoff.use_max_delay();
        assert!(backoff.next() >= Duration::from_millis(500));
        backoff.attempt = u32::MAX;
        assert!(backoff.next() <= Duration::from_secs(1), "no end of attempts overflows");
    }

    /// An unreachable node is dialled at each additional address in turn, alternating with its own.
    #[test]
    fn other_addresses_have_their_turn() {
        let (mut backoff, others) = (backoff(), ["a:1", "b:1"].map(str::to_owned));
        let mut tried = Vec::new();
        for _ in 0..FALLBACK_ATTEMPTS + 5 {
            tried.push(backoff.fallback(&others));
            backoff.next();
        }
        let (before, after) = tried.split_at(FALLBACK_ATTEMPTS as usize);
        assert!(before.iter().all(Option::is_none));
        let [a, b] = others.map(Some);
        assert_eq!(after, [a.clone(), None, b, None, a]);
        assert_eq!(backoff.fallback(&[]), None);
    }

    #[test]
    fn fallbacks_take_the_turn_of_no_address_of_the_node() {
        let (mut backoff, mut tried) = (backoff(), String::new());
        for _ in 0..14 {
            let own = backoff.own_address("a", vec!["b".to_owned(), "a".to_owned()]);
            tried += &backoff.fallback(&["-".to_owned()]).unwrap_or(own);
            backoff.next();
        }
        assert_eq!(tried, "ababab-a-b-a-b");
    }
}
