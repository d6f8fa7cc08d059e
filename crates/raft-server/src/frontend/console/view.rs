//! The state of a member and of the cluster, as JSON for the page.
//!
//! Ids are hexadecimal texts, times are milliseconds, absent things are null. Indexes are numbers:
//! a page counts exactly up to 2^53.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use raft_api::EtcdError;
use raft_api::membership::{MemberState, Promotion, ShowResponse};
use raft_api::tonic::Status;
use raft_runtime::monitoring::{CatchUp, CatchUpStep};
use raft_runtime::placement::MoveReason;
use raft_runtime::{
    DurationStats, EntryId, Event, EventRecord, Limits, Membership, Metrics, NodeId,
    ProgressStatus, Stage, Status as NodeStatus,
};
use serde_json::{Map, Value, json};

use super::View;
use super::machine::Machine;
use crate::clock;
use crate::config::PRODUCT_VERSION;
use crate::member::Member;

/// The state of a member.
pub(super) async fn own_view(member: &Arc<Member>, machine: &Machine) -> Result<View, Status> {
    let machine = machine.facts(member).await.map(|facts| {
        let certificate_expiry = facts.certificate_expiry.map(millis);
        json!({
            "free_bytes": facts.free_bytes,
            "certificate_expiry": certificate_expiry,
            "has_unreadable_certificate": facts.has_unreadable_certificate,
        })
    });
    let status = member.raft.status_now().await.ok_or(EtcdError::Stopped)?;
    let measured = member.raft.metrics();
    let (snapshots, network) = (measured.snapshots(), measured.network());
    let newest = snapshots.newest.map(|newest| {
        json!({
            "index": newest.last_included.index.get(),
            "bytes": newest.stored_bytes,
            "age": measured.snapshot_age().map(millis),
        })
    });
    let connected = network.peers.iter().filter(|(_, peer)| peer.is_connected);
    let events = member.raft.recent_events();
    let decisions = decisions(member, &events);
    let events = &events[events.len().saturating_sub(EVENTS_MAX)..];
    Ok(json!({
        "now": clock::unix_millis(),
        "version": PRODUCT_VERSION,
        "machine": machine,
        "role": status.role.to_string(),
        "term": status.term.get(),
        "leader": status.leader.map(id),
        "last": status.last.index.get(),
        "durable": status.durable.get(),
        "commit": status.commit_index.get(),
        "applied": status.last_applied.get(),
        "snapshot": newest,
        "progress": progress(&status),
        "inflight_bytes_max": Limits::default().inflight_bytes_max,
        "connected": connected.map(|(node, _)| id(*node)).collect::<Vec<_>>(),
        "waiting": measured.waiting(),
        "stages": stages(&measured),
        "has_room": measured.has_disk_room(),
        "store": {
            "bytes": member.store.bytes(),
            "quota": member.config.quota,
            "is_full": member.quota.is_full(),
        },
        "values": values(member),
        "is_corrupt": member.corrupt.is_set(),
        "troubles": member.trouble_messages(),
        "warnings": member.warnings(),
        "decisions": decisions,
        "backups": backups(member),
        // The page of a member of version 0.2 draws its bar from these two.
        "fetching": network.snapshots.fetching(),
        "fetched_bytes": network.snapshots.fetched.bytes,
        "catch_up": member.raft.catch_up_progress().map(catch_up),
        "serving": network.snapshots.serving,
        "events": events.iter().map(|record| event(member, record)).collect::<Vec<_>>(),
    }))
}

fn catch_up(progress: CatchUp) -> Value {
    let CatchUp { step, done, total, .. } = progress;
    let (text, is_snapshot) = (progress.to_string(), step != CatchUpStep::Entries);
    json!({ "text": text, "done": done, "total": total, "is_snapshot": is_snapshot })
}

/// What this member has decided by itself, as a leader or not.
fn decisions(member: &Member, events: &[EventRecord]) -> Vec<Value> {
    let of_leader = events.iter().filter_map(|event| {
        let text = if let Event::Decided(decision) = &event.what {
            member.describe_decision(decision)
        } else if let Event::LeaderMoved(moved) = &event.what
            && moved.from == member.raft.id()
            && moved.reason != MoveReason::Operator
        {
            member.with_names(&moved.to_string())
        } else {
            return None;
        };
        let at = event.at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Some((millis(at), text))
    });
    let all = of_leader.chain(member.decisions.kept());
    all.map(|(at, text)| json!({ "at": at, "text": text })).collect()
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
    let state = member.continuous_backups.as_ref()?.report(member);
    Some(json!({ "lag": millis(state.lag), "failure": state.failure }))
}

/// The cluster, as this member knows it, with the views of all.
pub(super) fn cluster(
    member: &Member,
    membership: &ShowResponse,
    views: &BTreeMap<String, View>,
) -> Value {
    json!({
        "cluster": format!("{:x}", membership.cluster_id),
        "from": format!("{:x}", member.id()),
        "version": PRODUCT_VERSION,
        "election_timeout": millis(member.config.election_timeout),
        "is_joint": membership.is_joint,
        "members": membership.members.iter().map(state).collect::<Vec<_>>(),
        "views": views,
    })
}

fn state(state: &MemberState) -> Value {
    json!({
        "id": format!("{:x}", state.id),
        "name": state.name,
        "client_urls": state.client_urls,
        "peer_urls": state.peer_urls,
        "is_voter": state.is_voter,
        "is_outgoing": state.is_outgoing,
        "is_manual": state.promotion() == Promotion::Manual,
    })
}

/// How long proposals spent in each stage, as cumulative counts for bounds in seconds.
fn stages(measured: &Metrics) -> Value {
    let one = |stage: Stage| {
        let times = measured.stage(stage);
        let bounds = DurationStats::BOUNDS.iter().map(|bound| json!(bound.as_secs_f64()));
        let counts = times.buckets.iter().scan(0, |upto, count| {
            *upto += count;
            Some(*upto)
        });
        let buckets = bounds.chain([Value::Null]).zip(counts).collect::<Vec<_>>();
        (stage.name().to_owned(), json!({ "count": times.count(), "buckets": buckets }))
    };
    Stage::ALL.into_iter().map(one).collect::<Map<_, _>>().into()
}

/// Progress of the followers; empty if this member is not the leader.
fn progress(status: &NodeStatus) -> Vec<Value> {
    let one = |(node, progress): &(NodeId, ProgressStatus)| {
        json!({
            "id": id(*node),
            "mode": progress.mode.to_string(),
            "match": progress.match_index.get(),
            "accepted": progress.accepted.get(),
            "next": progress.next_index.get(),
            "inflight_bytes": progress.inflight_bytes,
            "in_contact": progress.in_contact,
        })
    };
    status.progress.iter().map(one).collect()
}

fn event(member: &Member, event: &EventRecord) -> Value {
    let mut fields = event_fields(member, &event.what);
    let at = event.at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    fields["number"] = event.number.into();
    fields["at"] = millis(at).into();
    fields
}

fn event_fields(member: &Member, what: &Event) -> Value {
    let snapshot = |kind: &str, last: &EntryId| json!({ "kind": kind, "index": last.index.get() });
    let peer = |kind: &str, peer: &NodeId| json!({ "kind": kind, "peer": id(*peer) });
    match what {
        Event::RoleChanged { term, role, leader, cause } => json!({
            "kind": "role",
            "term": term.get(),
            "role": role.to_string(),
            "leader": leader.map(id),
            "cause": cause.to_string(),
        }),
        Event::MembershipChanged { membership } => members(membership),
        Event::TransferBegun { to } => peer("transfer", to),
        Event::TransferFailed { to } => peer("transfer failed", to),
        Event::PeerConnected { peer: node } => peer("connected", node),
        Event::PeerLost { peer: node } => peer("lost", node),
        Event::Refused { by, reason } => {
            json!({ "kind": "refused", "peer": id(*by), "reason": member.with_names(reason) })
        }
        Event::SnapshotTaken { last_included } => snapshot("snapshot taken", last_included),
        Event::SnapshotFailed => json!({ "kind": "snapshot failed" }),
        Event::SnapshotOffered { to, last_included } => {
            let mut fields = snapshot("snapshot offered", last_included);
            fields["peer"] = id(*to).into();
            fields
        }
        Event::SnapshotFetched { from, last_included } => {
            let mut fields = snapshot("snapshot fetched", last_included);
            fields["peer"] = id(*from).into();
            fields
        }
        Event::SnapshotInstalled { last_included } => snapshot("snapshot installed", last_included),
        Event::DiskStalled => json!({ "kind": "disk stalled" }),
        Event::DiskFull => json!({ "kind": "disk full" }),
        Event::DiskHasRoom => json!({ "kind": "disk has room" }),
        Event::Stopped { reason } => json!({ "kind": "stopped", "reason": reason }),
        // The page shows troubles while they last, and the library may have more events.
        Event::Trouble(_) | _ => json!({ "kind": "other" }),
    }
}

fn members(membership: &Membership) -> Value {
    json!({
        "kind": "membership",
        "voters": membership.voters().iter().map(|node| id(*node)).collect::<Vec<_>>(),
        "learners": membership.learners().map(id).collect::<Vec<_>>(),
        "is_joint": membership.is_joint(),
    })
}

fn id(node: NodeId) -> String {
    format!("{:x}", node.get())
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// The number of recent events in a view. It is more than occur between two requests, and the page
/// keeps earlier ones.
const EVENTS_MAX: usize = 48;
