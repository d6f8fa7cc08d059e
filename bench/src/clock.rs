//! The one clock of this tool.

use std::time::Instant;

/// Returns the time of the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "the one clock of this tool: it measures")]
pub fn now() -> Instant {
    Instant::now()
}
