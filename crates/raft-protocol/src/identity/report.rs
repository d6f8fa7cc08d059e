//! `Report`: what a replica says about itself.
//!
//! A report is *entry zero* of a log: a replica asks for it with a `FetchEntry` of index zero,
//! whose term is a nonce. So every transport carries it. `docs/internals/wire-format.md` has the
//! bytes.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU64;
use core::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};

use super::Verdict;
use crate::codec::fields::{put_id, take_id};
use crate::codec::{CodecError, Reader, put_membership, put_varint, take_membership};
use crate::membership::Standing;
use crate::placement::news::News;
use crate::rng::Rng;
use crate::{
    Body, EntryId, FetchEntryResponse, Found, Healing, History, Index, Membership, NodeId, Payload,
    Term,
};

/// A random number that a request for a report carries. A report that repeats it was made after it
/// was drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Nonce(NonZeroU64);

impl Nonce {
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        Self(NonZeroU64::MIN | rng.next_u64())
    }

    /// The nonce in the id of entry zero, if there is one.
    pub(crate) fn of(entry: EntryId) -> Option<Self> {
        Self::decode(entry.term.get())
    }

    /// The id of entry zero that carries this nonce.
    pub(super) const fn to_entry(self) -> EntryId {
        EntryId::new(Term::new(self.0.get()), Index::ZERO)
    }

    pub(super) const fn get(self) -> u64 {
        self.0.get()
    }

    pub(super) fn decode(number: u64) -> Option<Self> {
        NonZeroU64::new(number).map(Self)
    }
}

/// What a replica says about itself to one peer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub(crate) struct Report {
    pub(crate) term: Term,
    pub(crate) committed: EntryId,
    pub(crate) last: EntryId,
    /// The newest membership, with the history of the sender.
    pub(crate) membership: Membership,
    pub(crate) standing: Standing,
    /// The random number of the sender's process.
    pub(crate) nonce: Nonce,
    /// Whether the history of the membership is committed.
    pub(crate) has_committed_history: bool,
    pub(crate) accepts_history: bool,
    /// Whether the sender is an initial member that has nothing from a leader.
    pub(crate) is_at_origin: bool,
    /// Whether the sender's application has not allowed a founding.
    pub(crate) objects_to_founding: bool,
    /// Whether too many of the sender's voters came back empty for the rest to be a quorum.
    pub(crate) lacks_quorum: bool,
    pub(crate) takes_you_for_foreign: bool,
    /// Whether the committed membership has the receiver; `None` if the sender knows none.
    pub(crate) lists_you: Option<bool>,
    /// Present only in a leader's report to a node that it replicates to.
    pub(crate) offer: Option<Offer>,
    /// The voters that the sender cannot count on: with an offer those that are unhealthy, and
    /// in another answer those that have not answered it lately.
    pub(crate) out_of_reach: Vec<NodeId>,
    /// The settings of the sender, which a leader without its own follows.
    pub(crate) healing: Option<Healing>,
    /// Round trips and the last move of the leader.
    pub(crate) placement: Option<News>,
    /// Whether the sender hears a leader, and its log isn't proven wrong.
    pub(crate) is_led: bool,
    /// Whether the sender reads everything that version 0.5 writes.
    pub(crate) is_upgraded: bool,
    /// What has been proven about the sender's log.
    pub(crate) verdict: Option<Verdict>,
    /// The address at which the sender is connected to the receiver, which is empty if it doesn't
    /// know. Versions before 0.5 send none.
    pub(crate) reached_at: Option<Bytes>,
    /// Whether the sender's disk has missed a move to its recorded address (`address.rs`).
    pub(crate) is_left_behind: bool,
}

/// What a leader knows of the follower that it reports to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Offer {
    /// The last entry that the follower acknowledged. Its term is zero if the leader has compacted
    /// it.
    pub(crate) acknowledged: EntryId,
    pub(crate) readmission: Option<Readmission>,
}

/// The readmission of a follower whose disk went back. The leader does not count the follower until
/// the other voters have committed `entry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Readmission {
    /// The nonce of the follower's process that reported the loss.
    pub(crate) nonce: Nonce,
    pub(crate) entry: EntryId,
}

const VERSION: u8 = 1;

impl Report {
    /// Whether the sender has this history, or both have none.
    pub(super) fn is_of(&self, history: Option<&Arc<History>>) -> bool {
        self.membership.history().map(History::id) == history.map(|history| history.id)
    }

    /// Encodes the report as the response to the request with this nonce.
    pub(crate) fn into_body(self, nonce: Option<Nonce>) -> Body {
        let found = Found::Entry(Payload::command(self.encode()));
        let id = nonce.map_or(EntryId::ZERO, Nonce::to_entry);
        Body::FetchEntryResponse(FetchEntryResponse { id, found })
    }

    fn encode(&self) -> Bytes {
        let flags = [
            self.has_committed_history,
            self.accepts_history,
            self.is_at_origin,
            self.lacks_quorum,
            self.takes_you_for_foreign,
            self.lists_you == Some(true),
            self.lists_you == Some(false),
            self.offer.is_some(),
            self.standing == Standing::SetBack,
            self.standing == Standing::Diverged,
            self.objects_to_founding,
            !self.out_of_reach.is_empty(),
            self.healing.is_some(),
            self.placement.is_some(),
            self.is_led,
            self.verdict.is_some(),
            self.is_upgraded,
            self.reached_at.is_some(),
            self.is_left_behind,
        ];
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        put_varint(&mut out, flags.iter().rfold(0, |bits, flag| bits << 1 | u64::from(*flag)));
        put_varint(&mut out, self.term.get());
        put_varint(&mut out, self.nonce.0.get());
        put_id(&mut out, self.committed);
        put_id(&mut out, self.last);
        put_membership(&self.membership, &mut out);
        if let Some(offer) = self.offer {
            put_id(&mut out, offer.acknowledged);
            put_varint(&mut out, offer.readmission.map_or(0, |it| it.nonce.0.get()));
            put_id(&mut out, offer.readmission.map_or(EntryId::ZERO, |it| it.entry));
        }
        if !self.out_of_reach.is_empty() {
            put_varint(&mut out, self.out_of_reach.len() as u64);
            self.out_of_reach.iter().for_each(|node| put_varint(&mut out, node.get()));
        }
        if let Some(healing) = self.healing {
            for time in [healing.readmit_after, healing.readmit_interval, healing.exchange_after] {
                put_varint(&mut out, u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
            }
            put_varint(&mut out, healing.voters_max.unwrap_or(0) as u64);
        }
        if let Some(news) = &self.placement {
            news.encode(&mut out);
        }
        if let Some(verdict) = self.verdict {
            verdict.encode(&mut out);
        }
        if let Some(address) = &self.reached_at {
            put_varint(&mut out, address.len() as u64);
            out.put_slice(address);
        }
        out.freeze()
    }

    /// Decodes a report. Later versions may add flags and append fields, which are ignored.
    pub(crate) fn decode(bytes: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(bytes);
        let version = reader.byte("report version")?;
        if version != VERSION {
            return Err(CodecError::Version { found: version, known: VERSION });
        }
        let flags = reader.varint("report flags")?;
        let flag = |bit: u32| flags >> bit & 1 == 1;
        let term = Term::new(reader.varint("report term")?);
        // A replica adopts this term, and later increments must not overflow.
        if term.get() > u64::MAX / 2 {
            return Err(CodecError::Invalid("report term", term.get()));
        }
        let nonce = Nonce::decode(reader.varint("report nonce")?);
        Ok(Self {
            term,
            nonce: nonce.ok_or(CodecError::Invalid("report nonce", 0))?,
            committed: take_id(&mut reader)?,
            last: take_id(&mut reader)?,
            membership: take_membership(&mut reader)?,
            offer: flag(7).then(|| take_offer(&mut reader)).transpose()?,
            out_of_reach: if flag(11) { take_nodes(&mut reader)? } else { Vec::new() },
            healing: flag(12).then(|| take_healing(&mut reader)).transpose()?,
            placement: flag(13).then(|| News::decode(&mut reader)).transpose()?,
            verdict: flag(15).then(|| Verdict::decode(&mut reader)).transpose()?,
            reached_at: flag(17).then(|| take_address(&mut reader)).transpose()?,
            is_left_behind: flag(18),
            is_led: flag(14),
            is_upgraded: flag(16),
            standing: Standing::from_flags(flag(8), flag(9)),
            has_committed_history: flag(0),
            accepts_history: flag(1),
            is_at_origin: flag(2),
            objects_to_founding: flag(10),
            lacks_quorum: flag(3),
            takes_you_for_foreign: flag(4),
            lists_you: (flag(5) || flag(6)).then(|| flag(5)),
        })
    }
}

fn take_offer(reader: &mut Reader) -> Result<Offer, CodecError> {
    let acknowledged = take_id(reader)?;
    let nonce = Nonce::decode(reader.varint("readmission nonce")?);
    let entry = take_id(reader)?;
    let readmission =
        nonce.filter(|_| entry != EntryId::ZERO).map(|nonce| Readmission { nonce, entry });
    Ok(Offer { acknowledged, readmission })
}

/// Copies the address, which would otherwise keep the whole receive buffer alive.
fn take_address(reader: &mut Reader) -> Result<Bytes, CodecError> {
    Ok(Bytes::copy_from_slice(&reader.bytes("report address")?))
}

fn take_nodes(reader: &mut Reader) -> Result<Vec<NodeId>, CodecError> {
    let count = reader.count("report nodes", 1)?;
    let mut node =
        || NodeId::new(reader.varint("report node")?).ok_or(CodecError::Invalid("report node", 0));
    (0..count).map(|_| node()).collect()
}

fn take_healing(reader: &mut Reader) -> Result<Healing, CodecError> {
    let mut time = || reader.varint("time of healing").map(Duration::from_nanos);
    Ok(Healing {
        readmit_after: time()?,
        readmit_interval: time()?,
        exchange_after: time()?,
        voters_max: usize::try_from(reader.varint("limit of voters")?).ok().filter(|max| *max > 0),
    })
}
