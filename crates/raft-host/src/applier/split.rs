//! Splitting a group: a part of its state becomes a new group on the same members.
//!
//! 1. An entry begins the split. The state machine stops serving the part, but keeps it, and the
//!    client sessions are copied. Snapshots have both, so a quorum of the old group holds them.
//! 2. Each member writes the part as the first snapshot of the new group. A member that misses
//!    this gets the group from its leader.
//! 3. When the new group has committed an entry, a quorum of it holds the part. A second entry then
//!    ends the split, and the state machine drops the part.
//!
//! So the part is served by at most one group at any time, and no crash can lose it.
//!
//! The host can't keep the part in place of the state machine, because it might not get the part
//! back after a restart. A state machine that stores its state on disk doesn't reapply the first
//! entry, so it wouldn't produce the part again.

use core::fmt;

use bytes::{BufMut as _, Bytes, BytesMut};
use raft_core::codec::fields::{put_bytes, put_id, take_id};
use raft_core::codec::{CodecError, Reader, decode_membership, encode_membership, put_varint};
use raft_core::{
    EntryId, FatalError, GroupId, HistoryId, Index, Membership, Payload, Peer, Persist, Restored,
    SessionTable, SnapshotError, SnapshotMeta, SnapshotSource, StateMachine,
};
use raft_storage::SnapshotManager;

use super::framed;
use crate::FIRST;
use crate::bootstrap::first_write;

pub(super) const NOT_SPLITTABLE: &str = "the state machine cannot split: implement `Splittable`";

/// A request to split a group by moving part of its state into a new group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    /// The ID of the new group.
    pub new: GroupId,
    /// Tells the state machine where to split.
    pub at: Bytes,
    /// The ID of the new group's log lineage, which distinguishes its log from any other log under
    /// the same group ID. The lower half must be random.
    pub history: HistoryId,
    /// The members of the old group. The request is rejected if they have changed in the meantime.
    pub membership: Membership,
    /// The value of [`Applier::last_split`](crate::Applier::last_split) before the request. The
    /// request is rejected if that value has changed, so it takes effect at most once.
    pub after: Index,
}

/// The reason why a split request was rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitRefusal {
    /// The members changed or another split came first. Create a new request and try again.
    Outdated,
    /// The state machine rejected the split point, for the given reason.
    State(String),
}

impl SplitRefusal {
    /// Decodes the response to [`Split::begin`]. Returns `None` if the split has started.
    pub fn of(answer: &[u8]) -> Option<Self> {
        Some(match answer.split_first()? {
            (0, _) => Self::Outdated,
            (_, reason) => Self::State(String::from_utf8_lossy(reason).into_owned()),
        })
    }

    fn encode(&self) -> Bytes {
        match self {
            Self::Outdated => Bytes::from_static(&[0]),
            Self::State(reason) => [&[1], reason.as_bytes()].concat().into(),
        }
    }
}

/// One of the two log entries that make up a split. [`Payload::is_split`] is true for both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SplitStep {
    /// Starts a split by setting aside part of the state.
    Begin(Box<Split>),
    /// Finishes a split by dropping the part that the given entry set aside.
    End(EntryId),
}

impl SplitStep {
    /// Encodes this step as a payload to propose.
    pub fn payload(&self) -> Payload {
        let mut out = BytesMut::new();
        match self {
            Self::Begin(split) => {
                out.put_u8(0);
                split.put(&mut out);
            }
            Self::End(id) => {
                out.put_u8(1);
                put_id(&mut out, *id);
            }
        }
        Payload::split(out)
    }

    /// Decodes a step from the bytes of a payload.
    ///
    /// # Errors
    ///
    /// Returns [`CodecError`] if the bytes aren't exactly one step.
    pub fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let step = match reader.byte("step of a split")? {
            0 => Self::Begin(Box::new(Split::take(&mut reader)?)),
            1 => Self::End(take_id(&mut reader)?),
            other => return Err(CodecError::Invalid("step of a split", other.into())),
        };
        reader.finish().map(|()| step)
    }
}

impl Split {
    /// Returns the payload that starts this split.
    pub fn begin(self) -> Payload {
        SplitStep::Begin(Box::new(self)).payload()
    }

    /// Returns the new group's initial membership.
    #[expect(clippy::missing_panics_doc, reason = "a membership is always sound")]
    pub fn first_membership(&self) -> Membership {
        let old = &self.membership;
        let (members, voters) = (old.members().clone(), old.voters().clone());
        Membership::from_parts(FIRST, members, voters, old.outgoing().clone())
            .and_then(|it| it.with_plans(old.promotions().clone(), old.departures().clone()))
            .expect("the parts are those of a membership")
            .restored_from(self.history, FIRST)
    }

    /// Whether this disk should write the new group, given what it has `stored` under the new
    /// group's ID.
    ///
    /// The old group's log is replayed after restarts and by members that join later, so a node can
    /// see the same split more than once. A replica that is created from the split may vote
    /// immediately, so it must never have voted or acknowledged entries before. Only the disk that
    /// is recorded in the membership can be sure of that, because it remembers even the groups that
    /// it has left. If that disk was rolled back to an older copy, the new group has to detect it
    /// like any other group.
    pub fn is_due(&self, disk: Peer, stored: &Restored) -> bool {
        let member = self.membership.members().get(&disk.node);
        member.is_some_and(|it| it.incarnation == Some(disk.incarnation)) && stored.is_blank()
    }

    /// Whether the split can finish, given the membership of one of the new group's replicas and an
    /// index that the replica knows is committed. A log lineage that starts later than the split
    /// means that an operator has replaced the new group's log.
    pub fn may_end(&self, membership: &Membership, committed: Index) -> bool {
        membership.history().is_some_and(|history| {
            let since = history.since().index;
            (history.id() == self.history || since > FIRST.index) && committed > since
        })
    }

    fn put(&self, out: &mut BytesMut) {
        put_varint(out, self.new.get());
        out.put_u128_le(self.history.get());
        put_varint(out, self.after.get());
        put_bytes(out, &encode_membership(&self.membership));
        put_bytes(out, &self.at);
    }

    fn take(reader: &mut Reader) -> Result<Self, CodecError> {
        Ok(Self {
            new: GroupId::new(reader.varint("new group")?),
            history: HistoryId::new(reader.u128("history")?),
            after: Index::new(reader.varint("last split")?),
            membership: decode_membership(reader.bytes("membership")?)?,
            // The copy lets go of the buffer that the entry arrived in.
            at: Bytes::copy_from_slice(&reader.bytes("place of the split")?),
        })
    }
}

/// A group that a split has created, with its initial state.
pub struct NewGroup {
    /// The entry in the old group's log that started the split.
    pub id: EntryId,
    /// The request.
    pub split: Split,
    /// The data of the first snapshot: the client sessions and the part of the state that was split
    /// off.
    pub data: Box<dyn SnapshotSource>,
}

impl NewGroup {
    /// Writes the new group's first snapshot. Returns the snapshot and the first write of the
    /// group's log.
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError`] if the state machine or the disk fails.
    pub fn write(
        mut self,
        manager: &SnapshotManager,
    ) -> Result<(SnapshotMeta, Persist), SnapshotError> {
        first_write(manager, self.split.new, &self.split.first_membership(), &mut *self.data)
    }
}

impl fmt::Debug for NewGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewGroup").field("split", &self.split).finish_non_exhaustive()
    }
}

/// What a group remembers of its splits. It is part of each snapshot.
#[derive(Debug, Default)]
pub(super) struct Splits {
    /// The last request that was up to date, whatever its answer was.
    pub(super) last: Index,
    pub(super) pending: Option<Box<Pending>>,
}

/// A split that has begun and not ended.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) id: EntryId,
    pub(super) split: Split,
    pub(super) sessions: SessionTable,
}

/// What an entry of a split works on.
pub(super) struct Context<'a> {
    pub(super) machine: &'a mut dyn StateMachine,
    /// Whether the state machine has applied the entry before this process began.
    pub(super) is_held: bool,
    /// The entry that brought the present membership.
    pub(super) members_at: EntryId,
    pub(super) sessions: &'a SessionTable,
}

impl Splits {
    /// Executes an entry, and returns its answer.
    pub(super) fn execute(
        &mut self,
        id: EntryId,
        step: Bytes,
        mut context: Context<'_>,
    ) -> Result<Bytes, FatalError> {
        let step = SplitStep::decode(step).map_err(|error| {
            FatalError::new(format!("entry {id}: {error}; a later version may have written it"))
        })?;
        match step {
            SplitStep::Begin(split) => Ok(self
                .begin(id, *split, &mut context)?
                .err()
                .map(|it| it.encode())
                .unwrap_or_default()),
            SplitStep::End(begun) => {
                let has_ended = self.pending.take_if(|it| it.id == begun).is_some();
                if has_ended
                    && !context.is_held
                    && let Some(machine) = context.machine.splittable()
                {
                    machine.end_split()?;
                }
                Ok(Bytes::new())
            }
        }
    }

    fn begin(
        &mut self,
        id: EntryId,
        split: Split,
        context: &mut Context<'_>,
    ) -> Result<Result<(), SplitRefusal>, FatalError> {
        if split.after != self.last || split.membership.id() != context.members_at {
            return Ok(Err(SplitRefusal::Outdated));
        }
        self.last = id.index;
        if self.pending.is_some() {
            return Ok(Err(SplitRefusal::Outdated));
        }
        // A refusal would leave this member serving keys that the others have given away.
        let machine = context.machine.splittable().ok_or_else(|| {
            FatalError::new(format!("entry {id} splits the group, but {NOT_SPLITTABLE}"))
        })?;
        if context.is_held {
            // The state machine has refused the split or ended it, unless it has the part.
            if machine.part(id)?.is_none() {
                return Ok(Err(SplitRefusal::Outdated));
            }
        } else if let Err(reason) = machine.begin_split(id, split.new, &split.at)? {
            return Ok(Err(SplitRefusal::State(reason)));
        }
        let sessions = context.sessions.for_new_group(id.index, split.history);
        self.pending = Some(Box::new(Pending { id, split, sessions }));
        Ok(Ok(()))
    }

    /// The new group of the pending split, unless the state machine is ahead and has ended it.
    pub(super) fn new_group(
        &self,
        machine: &mut dyn StateMachine,
    ) -> Result<Option<NewGroup>, FatalError> {
        let Some((pending, machine)) = self.pending.as_ref().zip(machine.splittable()) else {
            return Ok(None);
        };
        Ok(machine.part(pending.id)?.map(|part| NewGroup {
            id: pending.id,
            split: pending.split.clone(),
            data: Box::new(framed(part, &pending.sessions, &Self::default())),
        }))
    }

    /// Empty for a group that was never asked to split.
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        if self.last > Index::ZERO {
            put_varint(&mut out, self.last.get());
        }
        if let Some(pending) = &self.pending {
            put_id(&mut out, pending.id);
            pending.split.put(&mut out);
            out.put_slice(&pending.sessions.encode());
        }
        out.freeze()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let last = Index::new(reader.varint("last split")?);
        if reader.remaining() == 0 {
            return Ok(Self { last, pending: None });
        }
        let (id, split) = (take_id(&mut reader)?, Split::take(&mut reader)?);
        let sessions = SessionTable::decode(reader.into_rest())?;
        Ok(Self { last, pending: Some(Box::new(Pending { id, split, sessions })) })
    }
}

#[cfg(test)]
mod tests;
