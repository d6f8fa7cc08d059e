//! What a running group records about itself: its events, its progress in catching up, and the
//! time that proposals take.

pub(crate) mod catch_up;
pub(crate) mod event_log;
pub(crate) mod histogram;
pub(crate) mod stages;
pub(crate) mod traces;
