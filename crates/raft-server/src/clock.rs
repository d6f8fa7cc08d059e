//! The one clock of this host. Everything that needs the time asks here.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime};

/// The present instant.
#[expect(clippy::disallowed_methods, reason = "the one clock of this host")]
pub fn now() -> Instant {
    Instant::now()
}

/// Milliseconds since the first call, on the monotonic clock.
pub fn monotonic_millis() -> u64 {
    static START: LazyLock<Instant> = LazyLock::new(now);
    u64::try_from(START.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Milliseconds since 1970, for display and to date backups.
#[expect(clippy::disallowed_methods, reason = "the one clock of this host")]
pub fn unix_millis() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    u64::try_from(since.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}

/// Seconds since 1970, for files that operators read later. It decides only when a signed token
/// expires, as RFC 7519 requires.
#[expect(clippy::disallowed_methods, reason = "the one clock of this host")]
pub fn unix_seconds() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default().as_secs()
}
