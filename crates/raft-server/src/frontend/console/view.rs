//! The state of a member as JSON for the page: the library's view, and what a key-value store adds.

use std::time::Duration;

use raft_api::EtcdError;
use raft_api::tonic::Status;
use raft_runtime::Decision;
use raft_service::backups::BackupStatus;
use raft_service::console::{self, Machine, Wording};
use serde_json::{Value, json};

use super::View;
use crate::config::PRODUCT_VERSION;
use crate::member::Member;

/// The state of a member.
pub(super) async fn own_view(member: &Member, machine: &Machine) -> Result<View, Status> {
    let view = console::own_view(&member.raft, machine, &MemberNames(member)).await;
    let mut view = view.ok_or(EtcdError::Stopped)?;
    view["version"] = json!(PRODUCT_VERSION);
    view["store"] = json!({
        "bytes": member.store.bytes(),
        "quota": member.config.quota,
        "is_full": member.quota.is_full(),
    });
    view["values"] = json!(values(member));
    view["is_corrupt"] = json!(member.corrupt.is_set());
    view["troubles"] = json!(member.trouble_messages());
    view["warnings"] = json!(member.warnings());
    view["backups"] = json!(backups(member));
    if let Some(decisions) = view["decisions"].as_array_mut() {
        let own = member.decisions.kept().into_iter();
        decisions.extend(own.map(|(at, text)| json!({ "at": at, "text": text })));
    }
    Ok(view)
}

/// Identifies members by their names and hexadecimal IDs.
struct MemberNames<'a>(&'a Member);

impl Wording for MemberNames<'_> {
    fn with_names(&self, text: &str) -> String {
        self.0.with_names(text)
    }

    fn describe_decision(&self, decision: &Decision) -> String {
        self.0.describe_decision(decision)
    }
}

/// Cache, files and scrub, if this member keeps its large values in files.
fn values(member: &Member) -> Option<Value> {
    let (stats, memory) = (member.store.values()?.stats(), member.config.value_memory?);
    Some(json!({
        "stored": member.store.stored().bytes,
        "files": member.raft.metrics().snapshots().blob_file_bytes,
        "cached": stats.cached_bytes,
        "cache": memory.cache_bytes,
        "hits": stats.hits,
        "reads": stats.reads,
        "index": member.quota.index_bytes(),
        "index_max": memory.index_bytes_max,
        "scrubbed": member.metrics.scrubbed_bytes.value(),
        "repairs": stats.repairs,
    }))
}

/// The state of continuous backups, if this member has the flag.
fn backups(member: &Member) -> Option<Value> {
    let state = member.continuous_backups.as_ref().map(|_| BackupStatus::of(member))?;
    Some(json!({ "lag": millis(state.lag), "failure": state.failure }))
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
