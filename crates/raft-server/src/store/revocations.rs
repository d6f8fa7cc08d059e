//! Tells the call that revokes a lease which keys its entry has deleted, for the audit log.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use raft_kv::{Action, LeaseChange, Proposal, SharedBytes, SharedStore};

/// The calls that wait, each with its lease. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Revocations(Arc<Mutex<Vec<Call>>>);

type Call = (i64, Weak<Deleted>);

/// The keys of each revocation of one lease, with the revision after it.
pub(crate) type Deleted = Mutex<Vec<(i64, Vec<SharedBytes>)>>;

impl Revocations {
    pub(crate) fn watch(&self, lease: i64) -> Arc<Deleted> {
        let deleted = Arc::default();
        self.0.lock().push((lease, Arc::downgrade(&deleted)));
        deleted
    }

    /// Notes the keys that a command is about to delete, if a call waits for them.
    pub(crate) fn before(&self, command: &[u8], store: &SharedStore) {
        let mut calls = self.0.lock();
        calls.retain(|(_, deleted)| deleted.strong_count() > 0);
        if !calls.is_empty()
            && let Ok(Action::Lease(LeaseChange::Revoke { lease })) =
                Proposal::decode(command).map(|it| it.action)
        {
            for deleted in calls.iter().filter(|it| it.0 == lease).filter_map(|it| it.1.upgrade()) {
                let keys = store.lease_keys(lease);
                deleted.lock().push((store.revision() + i64::from(!keys.is_empty()), keys));
            }
        }
    }
}
