//! The handshake: the first frames of a connection, and the check of their content.
//!
//! The dialling node sends its identity, the expected node id and its protocol versions. The other
//! node answers with its own identity, or with a refusal that names the mismatch and the remedy.
//!
//! * These frames have the same format in every protocol version, because they negotiate it.
//! * By default a node that is not in the peer list is accepted: a follower that was offline may
//!   not know the current leader yet (§6).

use std::fmt;
use std::net::SocketAddr;

use bytes::{BufMut, Bytes, BytesMut};
use raft_core::codec::{CodecError, Reader, put_varint};
use raft_core::{ClusterId, Identity, Incarnation, NodeId, Peer};

use crate::{Class, PeerList};

/// A range of supported protocol versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The oldest version.
    pub min: u8,
    /// The newest version.
    pub max: u8,
}

impl VersionRange {
    /// The versions that this code supports.
    ///
    /// Version 2 adds callbacks. Releases up to 0.4 offer only version 1, so a release that can't
    /// run next to them refuses them by raising `min`.
    pub const SPOKEN: Self = Self { min: 1, max: 2 };

    /// The newest version in both ranges.
    pub fn common(self, other: Self) -> Option<u8> {
        let version = self.max.min(other.max);
        (version >= self.min.max(other.min)).then_some(version)
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "version {}", self.min)
        } else {
            write!(f, "versions {} to {}", self.min, self.max)
        }
    }
}

/// The first frame, sent by the dialling node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    /// The versions it supports.
    pub(crate) versions: VersionRange,
    /// Its identity.
    pub(crate) identity: Identity,
    /// The node that it expects at the address.
    pub(crate) to: NodeId,
    /// The purpose of the connection.
    pub(crate) purpose: Purpose,
    /// The address it listens at, for nodes that do not have it in their peer list. May be empty.
    pub(crate) address: String,
    /// The version of its application; 0 if it announces none.
    pub(crate) application_version: u32,
    pub(crate) installation: Installation,
    /// The addresses of its listeners, with the connection's local IP address in the place of a
    /// wildcard. Empty if it makes no callbacks (`tcp/callback.rs`).
    pub(crate) listening: Vec<SocketAddr>,
    /// What [`Directory::evidence_for`](crate::Directory::evidence_for) returned. Usually empty.
    pub(crate) evidence: Bytes,
}

/// The fingerprints of the settings that tell one installation from another. Zero stands for a
/// setting that the node lacks. See `tcp/installation.rs`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Installation(pub(crate) [u64; 2]);

impl Installation {
    pub(crate) const UNKNOWN: Self = Self([0; 2]);

    /// Whether both have one of the settings, but with different values.
    pub(crate) fn differs_from(self, other: Self) -> bool {
        self.0.into_iter().zip(other.0).any(|(one, other)| one != other && one != 0 && other != 0)
    }

    fn encode(self, out: &mut BytesMut) {
        self.0.into_iter().for_each(|fingerprint| put_varint(out, fingerprint));
    }

    fn decode(reader: &mut Reader) -> Result<Self, CodecError> {
        if reader.remaining() == 0 {
            return Ok(Self::UNKNOWN);
        }
        Ok(Self([reader.varint("installation")?, reader.varint("installation")?]))
    }
}

const APPLICATION_VERSION: &str = "version of the application";

/// A hello lists at most this many listeners, which keeps it within the limit of a handshake frame.
const LISTENING_MAX: usize = 4;

/// The purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The dialling node sends messages of this class.
    Messages(Class),
    /// The dialling node fetches the chunks of one snapshot.
    Chunks,
    /// The dialling node sends one request of its host.
    Requests,
    /// The accepting node has asked for this connection, and continues with a hello of its own.
    Callback,
}

impl Purpose {
    const fn to_byte(self) -> u8 {
        match self {
            Self::Messages(Class::Control) => 0,
            Self::Messages(Class::Bulk) => 1,
            Self::Chunks => 2,
            Self::Requests => 3,
            Self::Callback => 4,
        }
    }

    pub(crate) const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Messages(Class::Control)),
            1 => Some(Self::Messages(Class::Bulk)),
            2 => Some(Self::Chunks),
            3 => Some(Self::Requests),
            4 => Some(Self::Callback),
            _ => None,
        }
    }
}

/// The answer to an accepted [`Hello`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Welcome {
    /// The negotiated version.
    pub(crate) version: u8,
    /// The identity of the accepting node.
    pub(crate) identity: Identity,
    pub(crate) installation: Installation,
}

impl Hello {
    /// Encodes the body of the frame.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.versions.min);
        out.put_u8(self.versions.max);
        put_identity(self.identity, out);
        put_varint(out, self.to.get());
        out.put_u8(self.purpose.to_byte());
        put_text(&self.address, out);
        put_varint(out, self.application_version.into());
        self.installation.encode(out);
        let listening = self.listening.iter().take(LISTENING_MAX).map(SocketAddr::to_string);
        put_text(&listening.collect::<Vec<_>>().join(" "), out);
        put_varint(out, self.evidence.len() as u64);
        out.put_slice(&self.evidence);
    }

    /// Decodes the body of the frame. Additional bytes are ignored: they belong to later versions.
    pub(crate) fn decode(body: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(body);
        let (min, max) = (reader.byte("version")?, reader.byte("version")?);
        let identity = take_identity(&mut reader)?;
        let to = take_node(&mut reader)?;
        let byte = reader.byte("purpose")?;
        let purpose = Purpose::from_byte(byte);
        let purpose = purpose.ok_or_else(|| CodecError::Invalid("purpose", u64::from(byte)))?;
        let address = take_text(&mut reader, "address")?;
        let application = reader.varint(APPLICATION_VERSION)?;
        let application_version = u32::try_from(application)
            .map_err(|_| CodecError::Invalid(APPLICATION_VERSION, application))?;
        let versions = VersionRange { min, max };
        let installation = Installation::decode(&mut reader)?;
        let listening = match reader.remaining() {
            0 => String::new(),
            _ => take_text(&mut reader, "listeners")?,
        };
        let listening = listening.split(' ').filter_map(|address| address.parse().ok()).collect();
        let evidence =
            if reader.remaining() == 0 { Bytes::new() } else { reader.bytes("evidence")? };
        Ok(Self {
            versions,
            identity,
            to,
            purpose,
            address,
            application_version,
            installation,
            listening,
            evidence,
        })
    }
}

impl Welcome {
    /// Encodes the body of the frame.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.version);
        put_identity(self.identity, out);
        if self.installation != Installation::UNKNOWN {
            self.installation.encode(out);
        }
    }

    /// Decodes the body of the frame. Additional bytes are ignored: they belong to later versions.
    pub(crate) fn decode(body: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(body);
        let version = reader.byte("version")?;
        let identity = take_identity(&mut reader)?;
        Ok(Self { version, identity, installation: Installation::decode(&mut reader)? })
    }
}

/// Maximum length of texts in bytes; longer ones are truncated.
pub(crate) const TEXT_BYTES_MAX: usize = 500;

pub(crate) fn put_text(text: &str, out: &mut BytesMut) {
    let text = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
    put_varint(out, text.len() as u64);
    out.put_slice(text.as_bytes());
}

pub(crate) fn take_text(reader: &mut Reader, field: &'static str) -> Result<String, CodecError> {
    let bytes = reader.bytes(field)?;
    match str::from_utf8(&bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(error) => Err(CodecError::Invalid(field, u64::from(bytes[error.valid_up_to()]))),
    }
}

pub(crate) fn put_identity(identity: Identity, out: &mut BytesMut) {
    out.put_u128_le(identity.cluster.get());
    put_varint(out, identity.peer.node.get());
    out.put_u128_le(identity.peer.incarnation.get());
}

pub(crate) fn take_identity(reader: &mut Reader) -> Result<Identity, CodecError> {
    let cluster = ClusterId::new(reader.u128("cluster")?);
    let node = take_node(reader)?;
    let incarnation = Incarnation::new(reader.u128("incarnation")?);
    Ok(Identity { cluster, peer: Peer { node, incarnation } })
}

fn take_node(reader: &mut Reader) -> Result<NodeId, CodecError> {
    let node = reader.varint("node")?;
    NodeId::new(node).ok_or(CodecError::Invalid("node", node))
}

/// The reason why a node refused a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The machine-readable reason.
    pub code: RefusalCode,
    /// A message for operators that names both nodes, the mismatch, and the remedy.
    pub sentence: String,
}

impl Refusal {
    /// Encodes the body of the frame.
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.code.to_byte());
        put_text(&self.sentence, out);
    }

    /// Decodes the body of the frame. Additional bytes are ignored: they belong to later versions.
    pub(crate) fn decode(body: Bytes) -> Result<Self, CodecError> {
        let mut reader = Reader::new(body);
        let code = RefusalCode::from_byte(reader.byte("refusal")?);
        Ok(Self { code, sentence: take_text(&mut reader, "sentence")? })
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sentence)
    }
}

/// The machine-readable reason why a handshake was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RefusalCode {
    /// There is no common protocol version, or the application version is too old.
    Version,
    /// The nodes belong to different clusters.
    Cluster,
    /// The address belongs to a different node than expected.
    WrongNode,
    /// Both ends have the same node ID.
    OwnId,
    /// The node's incarnation (disk ID) differs from the one that the membership records, which
    /// means that its data directory was replaced.
    Incarnation,
    /// The node is not in the peer list, and unknown nodes are refused.
    UnknownNode,
    /// The node's certificate doesn't show that it's the member that it claims to be.
    Certificate,
    /// A reason that was added in a later version of the protocol.
    Other(u8),
}

impl RefusalCode {
    const fn to_byte(self) -> u8 {
        match self {
            Self::Version => 1,
            Self::Cluster => 2,
            Self::WrongNode => 3,
            Self::OwnId => 4,
            Self::Incarnation => 5,
            Self::UnknownNode => 6,
            Self::Certificate => 7,
            Self::Other(byte) => byte,
        }
    }

    const fn from_byte(byte: u8) -> Self {
        match byte {
            1 => Self::Version,
            2 => Self::Cluster,
            3 => Self::WrongNode,
            4 => Self::OwnId,
            5 => Self::Incarnation,
            6 => Self::UnknownNode,
            7 => Self::Certificate,
            other => Self::Other(other),
        }
    }
}

/// The policy for connections from nodes that are not in the peer list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UnknownPeerPolicy {
    /// Accept unknown nodes. Section 6 of the Raft paper requires this, because the current leader
    /// may have joined after this node's peer list was last updated.
    #[default]
    Welcome,
    /// Refuse unknown nodes. Use this only if the cluster's membership never changes, because a
    /// node that misses a change can't catch up from the new members.
    Refuse,
}

/// Checks a handshake; returns the negotiated version.
pub(crate) fn check_hello(
    hello: &Hello,
    me: Identity,
    peer_list: &PeerList,
    policy: UnknownPeerPolicy,
) -> Result<u8, Refusal> {
    let refuse = |code, message| Err(Refusal { code, sentence: message });
    let (Peer { node, incarnation }, own) = (hello.identity.peer, me.peer.node);
    let spoken = VersionRange::SPOKEN;
    let Some(version) = hello.versions.common(spoken) else {
        let message = format!(
            "{node} supports protocol {}, but {own} supports {spoken}: upgrade the older of the \
             two",
            hello.versions
        );
        return refuse(RefusalCode::Version, message);
    };
    if hello.identity.cluster != me.cluster {
        let (theirs, ours) = (hello.identity.cluster, me.cluster);
        let message = format!(
            "{node} belongs to cluster {theirs}, but {own} belongs to cluster {ours}: check both \
             nodes' cluster IDs and the address that {node} uses for {own}"
        );
        return refuse(RefusalCode::Cluster, message);
    }
    if node == own {
        let message = format!(
            "both ends of the connection identify as {own}: either a peer address points back to \
             this node, or two nodes were started with the same ID"
        );
        return refuse(RefusalCode::OwnId, message);
    }
    if hello.to != own {
        let message = format!(
            "{node} tried to reach {} but connected to {own}: correct the address of {}",
            hello.to, hello.to
        );
        return refuse(RefusalCode::WrongNode, message);
    }
    if node == crate::tcp::GUEST_NODE && hello.purpose != Purpose::Requests {
        return refuse(
            RefusalCode::UnknownNode,
            format!(
                "{node} is reserved for connections from non-members: choose a different node ID"
            ),
        );
    }
    match peer_list.get(&node) {
        Some(known) => match known.incarnation {
            Some(recorded) if recorded != incarnation => {
                let message = format!(
                    "{node} has incarnation (disk ID) {incarnation}, but the membership lists \
                     {recorded}: readmit the node if its data directory was replaced, or check \
                     whether two nodes have the same ID"
                );
                refuse(RefusalCode::Incarnation, message)
            }
            Some(_) | None => Ok(version),
        },
        None if policy == UnknownPeerPolicy::Welcome => Ok(version),
        None => {
            let message = format!(
                "{own} does not recognize {node} as a member: add {node} to the membership"
            );
            refuse(RefusalCode::UnknownNode, message)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(node: u64) -> Identity {
        let peer = Peer { node: NodeId::new(node).unwrap(), incarnation: Incarnation::new(0xabc) };
        Identity { cluster: ClusterId::new(0xc1), peer }
    }

    fn hello() -> Hello {
        let (identity, to) = (identity(1), NodeId::new(2).unwrap());
        let address = "host:7000".to_owned();
        let purpose = Purpose::Messages(Class::Bulk);
        let versions = VersionRange::SPOKEN;
        let installation = Installation::UNKNOWN;
        Hello {
            versions,
            identity,
            to,
            purpose,
            address,
            application_version: 300,
            installation,
            listening: Vec::new(),
            evidence: Bytes::new(),
        }
    }

    fn bytes(encode: impl FnOnce(&mut BytesMut)) -> Bytes {
        let mut out = BytesMut::new();
        encode(&mut out);
        out.freeze()
    }

    /// Encoding round-trips, also with additional fields of a later version; truncated bytes are
    /// errors.
    #[test]
    fn a_hello_survives_and_a_cut_one_does_not() {
        let whole = bytes(|out| hello().encode(out));
        assert_eq!(Hello::decode(whole.clone()), Ok(hello()));
        let fetching = Hello { purpose: Purpose::Chunks, ..hello() };
        assert_eq!(Hello::decode(bytes(|out| fetching.encode(out))), Ok(fetching));
        let installation = Installation([u64::MAX, 0]);
        let listening = ["0.0.0.0:1", "[::1]:2"].map(|at| at.parse().unwrap()).to_vec();
        let newest = Hello { installation, listening, evidence: "evidence".into(), ..hello() };
        let longer = bytes(|out| {
            newest.encode(out);
            out.put_slice(b"later");
        });
        assert_eq!(Hello::decode(longer), Ok(newest));
        // Release 0.4 ends its hello before the two fingerprints, the listeners, and the evidence.
        let shortest = whole.slice(..whole.len() - 4);
        assert_eq!(Hello::decode(shortest.clone()), Ok(hello()));
        for len in 0..shortest.len() {
            assert!(Hello::decode(whole.slice(..len)).is_err(), "{len} bytes");
        }
        let welcome = Welcome { version: 1, identity: identity(2), installation };
        assert_eq!(Welcome::decode(bytes(|out| welcome.encode(out))), Ok(welcome));
        let refusal = Refusal { code: RefusalCode::Other(77), sentence: "é".repeat(400) };
        let shown = Refusal::decode(bytes(|out| refusal.encode(out))).unwrap();
        assert_eq!(shown.code, refusal.code);
        assert_eq!(shown.sentence, "é".repeat(250), "cut between characters");
    }

    /// The common version is the newest in both ranges.
    #[test]
    fn versions_meet_at_the_newest_common_one() {
        let range = |min, max| VersionRange { min, max };
        assert_eq!(range(1, 3).common(range(2, 5)), Some(3));
        assert_eq!(range(2, 5).common(range(1, 3)), Some(3));
        assert_eq!(range(1, 1).common(range(2, 5)), None);
        assert_eq!(range(9, 2).common(range(1, 1)), None, "an empty range has no common version");
    }

    /// A refusal names the first mismatch, both sides and the remedy.
    #[test]
    fn every_refusal_names_the_mismatch_and_the_remedy() {
        let me = identity(2);
        let none = PeerList::new();
        let check = |hello: &Hello, peer_list: &PeerList, policy| {
            check_hello(hello, me, peer_list, policy).map_err(|refusal| refusal.to_string())
        };
        assert_eq!(check(&hello(), &none, UnknownPeerPolicy::Welcome), Ok(2));
        let release_0_4 = Hello { versions: VersionRange { min: 1, max: 1 }, ..hello() };
        assert_eq!(check(&release_0_4, &none, UnknownPeerPolicy::Welcome), Ok(1));

        let mut later = hello();
        later.versions = VersionRange { min: 3, max: 3 };
        let expected = "n1 supports protocol version 3, but n2 supports versions 1 to 2: upgrade \
                        the older of the two";
        assert_eq!(check(&later, &none, UnknownPeerPolicy::Welcome), Err(expected.to_owned()));

        let mut foreign = hello();
        foreign.identity.cluster = ClusterId::new(0xc2);
        let expected = "n1 belongs to cluster c2, but n2 belongs to cluster c1: check both nodes' \
                        cluster IDs and the address that n1 uses for n2";
        assert_eq!(check(&foreign, &none, UnknownPeerPolicy::Welcome), Err(expected.to_owned()));

        let mut lost = hello();
        lost.to = NodeId::new(3).unwrap();
        let expected = "n1 tried to reach n3 but connected to n2: correct the address of n3";
        assert_eq!(check(&lost, &none, UnknownPeerPolicy::Welcome), Err(expected.to_owned()));

        let mut twin = hello();
        twin.identity.peer.node = me.peer.node;
        let expected = "both ends of the connection identify as n2: either a peer address points \
                        back to this node, or two nodes were started with the same ID";
        assert_eq!(check(&twin, &none, UnknownPeerPolicy::Welcome), Err(expected.to_owned()));

        let expected = "n2 does not recognize n1 as a member: add n1 to the membership";
        assert_eq!(check(&hello(), &none, UnknownPeerPolicy::Refuse), Err(expected.to_owned()));

        let known = crate::PeerAddress {
            address: String::new(),
            incarnation: Some(Incarnation::new(0xdef)),
        };
        let peer_list = PeerList::from([(NodeId::new(1).unwrap(), known)]);
        let expected = "n1 has incarnation (disk ID) abc, but the membership lists def: readmit \
                        the node if its data directory was replaced, or check whether two nodes \
                        have the same ID";
        assert_eq!(
            check(&hello(), &peer_list, UnknownPeerPolicy::Welcome),
            Err(expected.to_owned())
        );
    }
}
