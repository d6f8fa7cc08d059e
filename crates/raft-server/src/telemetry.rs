//! What a member tells its operator: the log, the metrics, and notices to systemd.

pub mod certificate_expiry;
pub mod logging;
pub mod metrics;
pub mod rejected_clients;
pub(crate) mod systemd;
