//! Lets the groups of a host take turns at their elections.
//!
//! When thousands of groups campaign at once, the answers wait behind the requests until the next
//! timeout, and the retries keep it so for ever. So a group that does not lead handles a timeout
//! only in a turn. Turns are tasks on the host thread: the more work waits there, the later they
//! end, and the fewer elections begin.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::sleep;

use crate::shared::input_queue::InputQueue;

/// The number of turns at a time.
const TURNS_MAX: usize = 128;

/// The least time of a turn. It does not last until a leader is elected, because groups without a
/// majority would then hold up the others.
const TURN_TIME: Duration = Duration::from_millis(10);

/// The turns of a host, which are granted in the order of the requests.
#[derive(Debug)]
pub(crate) struct Turns(Arc<Semaphore>);

/// A place in the queue. A group drops it if it hears of a leader meanwhile.
#[derive(Debug)]
pub(crate) struct Turn(oneshot::Receiver<()>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(TURNS_MAX)))
    }
}

impl Turns {
    /// Joins the queue. The loop that takes these inputs is woken when its turn has come.
    pub(crate) fn join(&self, inputs: &Arc<InputQueue>) -> Turn {
        let (turns, inputs) = (Arc::clone(&self.0), Arc::clone(inputs));
        let (grant, granted) = oneshot::channel();
        tokio::spawn(async move {
            let _turn = turns.acquire().await;
            if grant.send(()).is_ok() {
                inputs.hurry();
                sleep(TURN_TIME).await;
            }
        });
        Turn(granted)
    }
}

impl Turn {
    /// Returns the place, unless the turn has come.
    pub(crate) fn unless_granted(mut self) -> Option<Self> {
        (self.0.try_recv() == Err(TryRecvError::Empty)).then_some(self)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    /// Waits for each of these turns, and returns how many whole turns had passed by then.
    async fn waits(places: Vec<Turn>) -> Vec<u128> {
        let (began, mut waits) = (Instant::now(), Vec::new());
        for Turn(granted) in places {
            granted.await.unwrap();
            waits.push(began.elapsed().as_millis() / TURN_TIME.as_millis());
        }
        waits
    }

    fn join(count: usize) -> Vec<Turn> {
        let (turns, inputs) = (Turns::default(), Arc::new(InputQueue::new()));
        (0..count).map(|_| turns.join(&inputs)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn turns_are_granted_in_order_and_a_limited_number_at_a_time() {
        let expected = [0, 1, 2].map(|turns| [turns; TURNS_MAX]).concat();
        assert_eq!(waits(join(3 * TURNS_MAX)).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_place_that_was_given_up_delays_no_other() {
        let last = join(3 * TURNS_MAX).split_off(2 * TURNS_MAX);
        assert_eq!(waits(last).await, [0; TURNS_MAX]);
    }
}
