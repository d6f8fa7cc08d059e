//! Fetches snapshots from other nodes.
//!
//! Each fetch has one connection, opened with the first request. There is no limit on its duration,
//! only on the time without progress.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use raft_core::{Chunk, GroupId, NodeId, SnapshotId};
use tokio::time::timeout;
use tracing::{info, warn};

use super::dial::{DialError, connect_for};
use super::fetch_window::FetchWindow;
use super::handshake::write;
use super::peer::{DialAddress, Peer};
use super::rpc::{Calls, Connection};
use super::security::{ReadHalf, WriteHalf};
use super::{LocalNode, now};
use crate::chunk::{ChunkRequest, NoChunk, RESPONSE_BYTES_MAX, Reason, decode_chunk};
use crate::fetch::{ChunkError, ChunkSource, FetchEnd, OpenSink, bytes_max, run};
use crate::frame::{Frame, FrameError, FrameReader, Kind, put_frame};
use crate::hello::Purpose;
use crate::stats::Fault;

/// Starts a fetch in the background.
pub(super) fn begin(
    local: &Arc<LocalNode>,
    from: NodeId,
    group: GroupId,
    id: SnapshotId,
    sink: OpenSink,
) {
    // Held until the sink is closed, because `stopped` waits for it.
    let mut stop = local.stop.subscribe();
    local.snapshots.lock().begun += 1;
    let peer = local.peers.read().get(&from).cloned();
    let local = Arc::clone(local);
    let runtime = local.runtime.clone();
    runtime.spawn(async move {
        let mut dial_address = peer.as_ref().map(|peer| peer.dial_address.subscribe());
        let hung_up = async {
            let left = async {
                match dial_address.as_mut() {
                    Some(dial_address) => drop(dial_address.wait_for(is_gone).await),
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                _ = stop.wait_for(|is_stopped| *is_stopped) => "the transport was stopped",
                () = left => "the node was removed from the peer list",
            }
        };
        let window = FetchWindow::new(local.config.fetch_idle_max);
        let source =
            FetchClient { local: Arc::clone(&local), peer, group, id, connection: None, window };
        let ended = |ending: &FetchEnd| {
            local.snapshots.lock().end(&ending.outcome);
            let me = local.me.peer.node;
            if matches!(ending.outcome, raft_core::FetchOutcome::Complete) {
                info!("{me}: fetched snapshot {id} (group {group}) from {from}");
            } else {
                warn!("{me}: fetch of snapshot {id} (group {group}) from {from} stopped: {ending}");
            }
        };
        run(sink, source, hung_up, ended).await;
        drop(stop);
    });
}

pub(super) fn is_gone(dial_address: &DialAddress) -> bool {
    *dial_address == DialAddress::Gone
}

/// The client side of a fetch.
struct FetchClient {
    local: Arc<LocalNode>,
    /// `None` if the node is unknown.
    peer: Option<Arc<Peer>>,
    group: GroupId,
    id: SnapshotId,
    connection: Option<FetchConnection>,
    window: FetchWindow,
}

/// A connection with a successful handshake.
enum FetchConnection {
    Socket { responses: FrameReader<ReadHalf>, requests: WriteHalf, version: u8 },
    Calls(Calls),
}

impl ChunkSource for FetchClient {
    fn window(&self) -> usize {
        match self.connection {
            Some(FetchConnection::Socket { .. }) => self.window.requests_max(),
            // A call must finish within the timeout, and it occupies one of the source's transfers.
            // Concurrent calls would slow each other down and crowd out other nodes.
            Some(FetchConnection::Calls(_)) | None => 1,
        }
    }

    async fn request_chunk(
        &mut self,
        number: u32,
        new_requests: &[u32],
    ) -> Result<Chunk, ChunkError> {
        let Some(peer) = self.peer.clone() else {
            return Err(ChunkError::Broken("the node is not in the peer list".to_owned()));
        };
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect(&peer).await?,
        };
        let request = ChunkRequest { group: self.group, id: self.id, number };
        let idle_max = self.local.config.fetch_idle_max;
        let response = match connection.exchange(&request, new_requests, idle_max).await {
            Ok(frame) => decode_response(frame, number),
            Err(error) => Err(error),
        };
        match response {
            Ok(Ok(chunk)) => {
                self.connection = Some(connection);
                Ok(chunk)
            }
            Ok(Err(none)) => Err(match none.reason {
                Reason::Gone => ChunkError::Gone,
                Reason::Busy => ChunkError::Busy,
                Reason::Unreadable | Reason::Other(_) => {
                    ChunkError::Broken(format!("the peer refused the handshake: {}", none.message))
                }
            }),
            Err(error) => {
                if let Some(fault) = error.fault {
                    peer.counters().faults.add(fault);
                }
                Err(ChunkError::Broken(error.why))
            }
        }
    }

    fn record_damaged(&mut self) {
        self.local.snapshots.lock().damaged += 1;
    }

    fn record_received(&mut self, bytes: u64) {
        self.local.snapshots.lock().fetched.add(bytes);
        self.window.record_arrival(now());
    }
}

impl FetchClient {
    async fn connect(&self, peer: &Peer) -> Result<FetchConnection, ChunkError> {
        let address = match &*peer.dial_address.borrow() {
            DialAddress::At(address) => address.clone(),
            DialAddress::Unknown | DialAddress::Gone => {
                return Err(ChunkError::Broken("the node's address is unknown".to_owned()));
            }
        };
        let dialled = connect_for(&self.local, peer, &address, Purpose::Chunks).await;
        let (connection, welcome) = dialled.map_err(|error| {
            if let DialError::Handshake(error) = &error
                && let Some(fault) = error.fault()
            {
                peer.counters().faults.add(fault);
            }
            ChunkError::Broken(format!("cannot connect to {address}: {error}"))
        })?;
        let shown = welcome.identity.peer.incarnation;
        if !peer.is_incarnation_accepted(shown) {
            let why = format!(
                "the node has incarnation (disk ID) {shown}, but the membership lists a different \
                 one"
            );
            return Err(ChunkError::Broken(why));
        }
        let version = welcome.version;
        Ok(match connection {
            Connection::Socket(stream) => {
                let (reads, requests) = stream.into_split();
                let responses = FrameReader::new(reads, version, RESPONSE_BYTES_MAX);
                FetchConnection::Socket { responses, requests, version }
            }
            Connection::Calls(calls) => FetchConnection::Calls(calls),
        })
    }
}

/// The reason why a connection failed.
pub(super) struct FetchConnectionError {
    pub(super) fault: Option<Fault>,
    pub(super) why: String,
}

impl FetchConnectionError {
    fn io(error: &std::io::Error) -> Self {
        Self { fault: None, why: format!("connection lost: {error}") }
    }

    fn silent(limit: Duration) -> Self {
        Self { fault: Some(Fault::Silent), why: format!("no data received for {limit:?}") }
    }
}

impl From<FrameError> for FetchConnectionError {
    fn from(error: FrameError) -> Self {
        Self { fault: Some(error.fault()), why: error.to_string() }
    }
}

impl FetchConnection {
    /// Sends the new requests, and then waits for the response to `request`, as long as there is
    /// progress.
    async fn exchange(
        &mut self,
        request: &ChunkRequest,
        new_requests: &[u32],
        idle_max: Duration,
    ) -> Result<Frame, FetchConnectionError> {
        let bytes_max = bytes_max(request.number) + RESPONSE_BYTES_MAX;
        let (responses, requests, version) = match self {
            Self::Socket { responses, requests, version } => (responses, requests, *version),
            Self::Calls(calls) => return calls.fetch(request, bytes_max, idle_max).await,
        };
        let mut out = BytesMut::new();
        for &number in new_requests {
            let request = ChunkRequest { number, ..*request };
            put_frame(&mut out, Kind::ChunkRequest, version, |out| request.encode(out));
        }
        // The source reads no requests while it's writing a chunk, and we read no chunks during
        // this write. That can't deadlock, because a full window of requests is less than 1 KiB,
        // which fits into any socket buffer.
        match timeout(idle_max, write(requests, &out)).await {
            Ok(written) => written.map_err(|error| FetchConnectionError::io(&error))?,
            Err(_) => return Err(FetchConnectionError::silent(idle_max)),
        }
        responses.limit(bytes_max);
        loop {
            if let Some(frame) = responses.next()? {
                return Ok(frame);
            }
            match timeout(idle_max, responses.read()).await {
                Ok(read) => read.map_err(|error| FetchConnectionError::io(&error))?,
                Err(_) => return Err(FetchConnectionError::silent(idle_max)),
            }
        }
    }
}

/// Decodes the response for this chunk: the chunk, or the reason why there is none.
pub(super) fn decode_response(
    frame: Frame,
    number: u32,
) -> Result<Result<Chunk, NoChunk>, FetchConnectionError> {
    let (response, found) = if frame.kind == Kind::NoChunk {
        let none = NoChunk::decode(frame.body).map_err(FrameError::Body)?;
        let found = none.number;
        (Err(none), found)
    } else {
        let chunk = decode_chunk(frame.expect(Kind::Chunk)?).map_err(FrameError::Body)?;
        let found = chunk.number;
        (Ok(chunk), found)
    };
    if found == number {
        Ok(response)
    } else {
        let why = format!("received chunk {found} instead of chunk {number}");
        Err(FetchConnectionError { fault: Some(Fault::Misplaced), why })
    }
}
