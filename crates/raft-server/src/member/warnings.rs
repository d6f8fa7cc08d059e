//! Tells the operator which members are slow, and why the leader moved.
//!
//! The cluster works around a slow member, so its clients may notice nothing. A warning is how the
//! operator finds out. Unlike the health conditions in `trouble.rs`, a warning doesn't fail any
//! health check and isn't among the `errors` of the status response, because some tools replace
//! every member that reports an error.
//!
//! Each warning names the member that it's about, and reads the same on every member that reports
//! it. `raftctl status` and the console can therefore show it just once.

use std::time::Duration;

use raft_runtime::placement::{Condition, MoveReason};

use crate::member::Member;
use crate::member::slow_disk::Symptom;

/// How long an automatic move is reported. The alert `RaftLeaderMoved` fires for as long.
const MOVE_AGE_MAX: Duration = Duration::from_mins(15);

impl Member {
    /// Returns this member's current warnings.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let placement = self.raft.placement();
        let mut warnings = Vec::new();
        for member in &placement.members {
            if matches!(member.condition, Condition::Slow | Condition::PartlyConnected) {
                warnings.push(self.with_names(&member.to_string()));
            }
        }
        if let Some(moved) = &placement.last_move
            && moved.reason != MoveReason::Operator
            && moved.age < MOVE_AGE_MAX
        {
            warnings.push(self.with_names(&moved.to_string()));
        }
        warnings.extend(self.disk_watch.symptom().map(|symptom| self.describe_slow_disk(symptom)));
        warnings
    }

    pub(super) fn describe_slow_disk(&self, symptom: Symptom) -> String {
        self.with_names(&format!(
            "{} has a slow disk: {symptom}; see docs/server/disks.md#slow-disks",
            self.raft.id()
        ))
    }
}
