//! Both ends of a connection without a socket, for fuzzing: the input is a slice of bytes.
//!
//! Calls the functions of the transport directly, because a socket per input would be slow and its
//! tasks not deterministic.

#![expect(clippy::missing_panics_doc, reason = "a panic is what a fuzzer looks for")]

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use raft_core::{Chunk, Envelope, Identity, NodeId};
use tokio::io::{AsyncRead, join, sink};
use tokio::runtime::Handle;

use super::acceptor::InboundConnection;
use super::fetch_client::decode_response;
use super::handshake::{answer_hello, client_handshake, read_hello};
use super::peer::Peer;
use super::snapshot_server::next_request;
use super::writer::read_pongs;
use super::{LocalNode, TcpConfig, now};
use crate::chunk::{REQUEST_BYTES_MAX, RESPONSE_BYTES_MAX};
use crate::fetch::bytes_max;
use crate::frame::FrameReader;
use crate::hello::{Hello, Installation, Purpose, VersionRange, check_hello};
use crate::{
    Class, InboundHandler, Inbox, InboxLimits, PeerList, TransportEvent, UnknownPeerPolicy,
};

/// What was accepted from the input.
#[derive(Debug, Default)]
pub struct Heard {
    /// Whether the handshake was accepted.
    pub is_let_in: bool,
    /// Messages that were delivered to the host.
    pub messages: Vec<Envelope>,
    /// Number of requests for chunks.
    pub requests: usize,
    /// Chunks, whether or not their checksums fit.
    pub chunks: Vec<Chunk>,
}

struct Host(Mutex<Vec<Envelope>>);

impl InboundHandler for Host {
    fn deliver(&self, arrivals: Vec<TransportEvent>) {
        let envelopes = arrivals.into_iter().filter_map(|arrival| match arrival {
            TransportEvent::Message { envelope, .. } => Some(envelope),
            TransportEvent::PeerUp(_)
            | TransportEvent::PeerDown(_)
            | TransportEvent::Refused { .. } => None,
        });
        self.0.lock().extend(envelopes);
    }
}

/// Feeds `bytes` to a node as an inbound connection.
pub async fn accept(me: Identity, bytes: &[u8]) -> Heard {
    let config = TcpConfig::default();
    let limit = config.handshake_time_max;
    let (mut stream, mut heard) = (bytes, Heard::default());
    let Ok(hello) = read_hello(&mut stream, limit).await else { return heard };
    let checked = check_hello(&hello, me, &PeerList::new(), UnknownPeerPolicy::Welcome);
    answer_hello(&mut sink(), me, Installation::UNKNOWN, checked.as_ref().copied(), limit)
        .await
        .expect("a sink takes all");
    let Ok(version) = checked else { return heard };
    heard.is_let_in = true;
    match hello.purpose {
        Purpose::Messages(class) => {
            let frames = FrameReader::new(stream, version, config.frame_bytes_max);
            heard.messages = receive_messages(me, &hello, class, frames, version).await;
        }
        Purpose::Requests | Purpose::Callback => {}
        Purpose::Chunks => {
            let mut requests = FrameReader::new(stream, version, REQUEST_BYTES_MAX);
            while next_request(&mut requests).await.is_ok() {
                heard.requests += 1;
            }
        }
    }
    heard
}

async fn receive_messages(
    me: Identity,
    hello: &Hello,
    class: Class,
    mut frames: FrameReader<impl AsyncRead + Unpin>,
    version: u8,
) -> Vec<Envelope> {
    let host = Arc::new(Host(Mutex::default()));
    let inbox = Inbox::new(InboxLimits::default(), host.clone());
    let (config, address) = (TcpConfig::default(), SocketAddr::from((Ipv4Addr::LOCALHOST, 1)));
    let sender = hello.identity.peer;
    let peer = Arc::new(Peer::new(sender.node, &config));
    let local = Arc::new(LocalNode::new(me, inbox, config, address, Handle::current()));
    peer.note_hello(hello);
    // There is no newer connection that could replace this one.
    InboundConnection { local, peer, class, sender, generation: 0, callbacks: None }
        .read(&mut frames, &mut sink(), version)
        .await;
    core::mem::take(&mut *host.0.lock())
}

/// Feeds `bytes` to a node as the answers on a connection that it dialled.
pub async fn dial(me: Identity, to: NodeId, purpose: u8, bytes: &[u8]) -> Heard {
    let (config, mut heard) = (TcpConfig::default(), Heard::default());
    let purpose = Purpose::from_byte(purpose % 3).expect("there are three");
    let (versions, address) = (VersionRange::SPOKEN, String::new());
    let (application_version, installation) = (0, Installation::UNKNOWN);
    let hello = Hello {
        versions,
        identity: me,
        to,
        purpose,
        address,
        application_version,
        installation,
        listening: Vec::new(),
        evidence: bytes::Bytes::new(),
    };
    let mut stream = join(bytes, sink());
    let limit = config.handshake_time_max;
    let Ok(Ok(welcome)) = client_handshake(&mut stream, &hello, limit).await else { return heard };
    heard.is_let_in = true;
    let (answers, _) = stream.into_inner();
    match purpose {
        Purpose::Messages(class) => {
            let pongs = FrameReader::new(answers, welcome.version, RESPONSE_BYTES_MAX);
            let peer = Arc::new(Peer::new(to, &config));
            read_pongs(peer, class, now(), pongs, None, || {}).await;
        }
        Purpose::Requests | Purpose::Callback => {}
        Purpose::Chunks => {
            let most = bytes_max(1) + RESPONSE_BYTES_MAX;
            let mut answers = FrameReader::new(answers, welcome.version, most);
            while answers.read().await.is_ok() {
                while let Ok(Some(frame)) = answers.next() {
                    heard.chunks.extend(decode_response(frame, 1).ok().and_then(Result::ok));
                }
            }
        }
    }
    heard
}
