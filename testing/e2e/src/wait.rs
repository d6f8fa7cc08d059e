//! Waiting for a state in tests: polls until it is reached, and panics with the last error after a
//! time limit.

use std::fmt::Display;
use std::future::Future;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval, timeout};

/// Time limit of a wait. It is long enough for a busy machine, so a test that reaches it has
/// failed.
pub const PATIENCE: Duration = Duration::from_mins(1);

/// How often is asked: seldom enough not to disturb, often enough not to be noticed.
const PACE: Duration = Duration::from_millis(20);

/// Asks `probe` until it gives a value.
///
/// # Panics
///
/// It gave none within [`PATIENCE`]. The message has `what` and the last answer.
pub async fn eventually<T, E, F>(what: &str, mut probe: impl FnMut() -> F) -> T
where
    E: Display,
    F: Future<Output = Result<T, E>>,
{
    let mut pace = interval(PACE);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut last = "nothing was answered".to_owned();
    let found = timeout(PATIENCE, async {
        loop {
            pace.tick().await;
            match probe().await {
                Ok(value) => return value,
                Err(error) => last = error.to_string(),
            }
        }
    })
    .await;
    found.unwrap_or_else(|_| panic!("{what}: not within {PATIENCE:?}; last: {last}"))
}
