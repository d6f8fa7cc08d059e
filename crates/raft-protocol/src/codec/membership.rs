//! A membership as bytes: what a membership entry carries and what a bootstrap writes.
//!
//! ```text
//! version u8 = 1, or 2 if anything follows the members
//! id      term varint, index varint
//! members count varint, then each, by ascending node: node varint,
//!         flags u8 (1 voter, 2 outgoing, 4 incarnation, 8 promoted by itself, 16 replaces,
//!         32 removed when the joint membership ends, 64 readmitted then), incarnation u128 if
//!         flag 4, the node it replaces varint if flag 16, the next incarnation u128 if flag 64,
//!         address length varint, address
//! flags   u8 (1 history, 2 restates, 4 went back, 8 diverged, 16 verdict, 32 wrong state)
//! history if flag 1: id u128, since, seconds varint, count varint, then each leader: its first
//!         entry, nonce u32
//! restates if flag 2: the entry of the last change
//! verdict if flag 16: fork varint, witness varint, accepted varint
//! ```

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};

use super::fields::{put_id, take_id};
use super::{CodecError, Reader, put_varint};
use crate::history::Leadership;
use crate::identity::{Findings, Verdict};
use crate::membership::Standing;
use crate::{
    EntryId, History, HistoryId, Incarnation, Index, Member, Membership, NodeId, Promotion,
    RemovalKind, Term,
};

const VERSION: u8 = 2;

/// Release 0.1 reads only this version, so it is written wherever it is enough.
const VERSION_WITHOUT_HISTORY: u8 = 1;

const HAS_HISTORY: u8 = 1;
const RESTATES: u8 = 2;
const WENT_BACK: u8 = 4;
const DIVERGED: u8 = 8;

/// Release 0.4 refuses these two, so it can't be used to serve a copy that is proven wrong.
const HAS_VERDICT: u8 = 16;
const WRONG_STATE: u8 = 32;

/// Encodes a membership.
pub fn encode_membership(membership: &Membership) -> Bytes {
    let mut out = BytesMut::new();
    put_membership(membership, &mut out);
    out.freeze()
}

/// Decodes a membership and checks that it's consistent.
///
/// # Errors
///
/// Returns a [`CodecError`] for an unsupported version, truncated or duplicate fields, or voters
/// that aren't members.
pub fn decode_membership(bytes: Bytes) -> Result<Membership, CodecError> {
    let mut reader = Reader::new(bytes);
    let membership = take_membership(&mut reader)?;
    reader.finish()?;
    Ok(membership)
}

pub(crate) fn put_membership(membership: &Membership, out: &mut BytesMut) {
    let flag = |holds: bool, bit: u8| if holds { bit } else { 0 };
    let flags = flag(membership.history.is_some(), HAS_HISTORY)
        | flag(membership.restates.is_some(), RESTATES)
        | flag(membership.standing == Standing::SetBack, WENT_BACK)
        | flag(membership.standing == Standing::Diverged, DIVERGED)
        | flag(membership.findings.log.is_some(), HAS_VERDICT)
        | flag(membership.findings.has_wrong_state, WRONG_STATE);
    out.put_u8(if flags == 0 { VERSION_WITHOUT_HISTORY } else { VERSION });
    put_varint(out, membership.id().term.get());
    put_varint(out, membership.id().index.get());
    put_varint(out, membership.members().len() as u64);
    for (node, member) in membership.members() {
        put_varint(out, node.get());
        let voter = u8::from(membership.voters().contains(node));
        let outgoing = u8::from(membership.outgoing().contains(node)) << 1;
        let incarnation = u8::from(member.incarnation.is_some()) << 2;
        let promotion = membership.promotions().get(node);
        let departure = membership.departures().get(node);
        let plans = match promotion {
            None | Some(Promotion::Manual) => 0,
            Some(Promotion::Automatic) => 8,
            Some(Promotion::Replaces(_)) => 16,
        } | match departure {
            None => 0,
            Some(RemovalKind::Removed) => 32,
            Some(RemovalKind::Readmitted(_)) => 64,
        };
        out.put_u8(voter | outgoing | incarnation | plans);
        if let Some(incarnation) = member.incarnation {
            out.put_u128_le(incarnation.get());
        }
        if let Some(Promotion::Replaces(old)) = promotion {
            put_varint(out, old.get());
        }
        if let Some(RemovalKind::Readmitted(incarnation)) = departure {
            out.put_u128_le(incarnation.get());
        }
        put_varint(out, member.address.len() as u64);
        out.put_slice(&member.address);
    }
    if flags != 0 {
        out.put_u8(flags);
    }
    if let Some(history) = membership.history() {
        put_history(history, out);
    }
    if let Some(restated) = membership.restates {
        put_id(out, restated);
    }
    if let Some(verdict) = membership.findings.log {
        verdict.encode(out);
    }
}

fn put_history(history: &History, out: &mut BytesMut) {
    out.put_u128_le(history.id.get());
    put_id(out, history.since);
    put_varint(out, history.began_at);
    put_varint(out, history.leaderships.len() as u64);
    for leadership in &history.leaderships {
        put_id(out, leadership.first);
        out.put_u32_le(leadership.nonce);
    }
}

fn take_history(reader: &mut Reader) -> Result<History, CodecError> {
    let id = HistoryId::new(reader.u128("history id")?);
    let (since, began_at) = (take_id(reader)?, reader.varint("history time")?);
    let leadership = |reader: &mut Reader| {
        Ok(Leadership { first: take_id(reader)?, nonce: reader.u32("nonce")? })
    };
    let count = reader.count("leaderships", 6)?;
    let leaderships = (0..count).map(|_| leadership(reader)).collect::<Result<_, CodecError>>()?;
    Ok(History { id, since, began_at, leaderships })
}

/// Adds what version 2 has after the members.
fn take_additions(
    mut membership: Membership,
    reader: &mut Reader,
) -> Result<Membership, CodecError> {
    let flags = reader.byte("membership flags")?;
    let has_two_standings = flags & WENT_BACK != 0 && flags & DIVERGED != 0;
    if flags == 0 || flags >= WRONG_STATE << 1 || has_two_standings {
        return Err(CodecError::Invalid("membership flags", u64::from(flags)));
    }
    let history = (flags & HAS_HISTORY != 0).then(|| take_history(reader)).transpose()?;
    membership.history = history.map(Arc::new);
    membership.restates = (flags & RESTATES != 0).then(|| take_id(reader)).transpose()?;
    membership.standing = Standing::from_flags(flags & WENT_BACK != 0, flags & DIVERGED != 0);
    membership.findings = Findings {
        log: (flags & HAS_VERDICT != 0).then(|| Verdict::decode(reader)).transpose()?,
        has_wrong_state: flags & WRONG_STATE != 0,
    };
    Ok(membership)
}

pub(crate) fn take_membership(reader: &mut Reader) -> Result<Membership, CodecError> {
    let version = reader.byte("membership version")?;
    if version != VERSION && version != VERSION_WITHOUT_HISTORY {
        return Err(CodecError::Version { found: version, known: VERSION });
    }
    let term = Term::new(reader.varint("membership term")?);
    let id = EntryId::new(term, Index::new(reader.varint("membership index")?));
    let count = reader.count("membership members", 3)?;
    let mut members = BTreeMap::new();
    let (mut voters, mut outgoing) = (BTreeSet::new(), BTreeSet::new());
    let (mut promotions, mut departures) = (BTreeMap::new(), BTreeMap::new());
    for _ in 0..count {
        let node = reader.varint("member node")?;
        let node = NodeId::new(node).ok_or(CodecError::Invalid("member node", node))?;
        let flags = reader.byte("member flags")?;
        if flags > 127 || flags & 8 != 0 && flags & 16 != 0 || flags & 32 != 0 && flags & 64 != 0 {
            return Err(CodecError::Invalid("member flags", u64::from(flags)));
        }
        let incarnation = match flags & 4 {
            0 => None,
            _ => Some(Incarnation::new(reader.u128("member incarnation")?)),
        };
        if flags & 16 != 0 {
            let old = reader.varint("replaced node")?;
            let old = NodeId::new(old).ok_or(CodecError::Invalid("replaced node", old))?;
            promotions.insert(node, Promotion::Replaces(old));
        } else if flags & 8 != 0 {
            promotions.insert(node, Promotion::Automatic);
        }
        if flags & 64 != 0 {
            let next = Incarnation::new(reader.u128("next incarnation")?);
            departures.insert(node, RemovalKind::Readmitted(next));
        } else if flags & 32 != 0 {
            departures.insert(node, RemovalKind::Removed);
        }
        let address = Bytes::copy_from_slice(&reader.bytes("member address")?);
        if flags & 1 != 0 {
            voters.insert(node);
        }
        if flags & 2 != 0 {
            outgoing.insert(node);
        }
        // Members must be in ascending order, so that equal memberships have equal bytes.
        if members.last_key_value().is_some_and(|(last, _)| *last >= node) {
            return Err(CodecError::Invalid("member node out of order", node.get()));
        }
        members.insert(node, Member { address, incarnation });
    }
    let membership = Membership::from_parts(id, members, voters, outgoing)
        .and_then(|membership| membership.with_plans(promotions, departures))
        .ok_or(CodecError::Invalid("membership voters", 0))?;
    if version == VERSION { take_additions(membership, reader) } else { Ok(membership) }
}
