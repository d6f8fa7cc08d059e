//! The one clock of this tool.

use std::time::Instant;

/// The time on a clock that never runs backwards.
#[expect(clippy::disallowed_methods, reason = "the one clock of this tool: it measures")]
pub fn now() -> Instant {
    Instant::now()
}
