//! A mock server in this process, on a free port, that records requests and gives fixed responses.
//!
//! It stores nothing: the tests check what a command sends and how it handles the response.

mod sessions;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request as HttpRequest;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use raft_api::bytes::Bytes;
use raft_api::etcdserverpb::cluster_server::{Cluster, ClusterServer};
use raft_api::etcdserverpb::kv_server::{Kv, KvServer};
use raft_api::etcdserverpb::lease_server::LeaseServer;
use raft_api::etcdserverpb::maintenance_server::{Maintenance, MaintenanceServer};
use raft_api::etcdserverpb::watch_server::WatchServer;
use raft_api::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, CompactionRequest, CompactionResponse,
    DefragmentRequest, DefragmentResponse, DeleteRangeRequest, DeleteRangeResponse,
    DowngradeRequest, DowngradeResponse, HashKvRequest, HashKvResponse, HashRequest, HashResponse,
    LeaseGrantRequest, LeaseRevokeRequest, Member, MemberAddRequest, MemberAddResponse,
    MemberListRequest, MemberListResponse, MemberPromoteRequest, MemberPromoteResponse,
    MemberRemoveRequest, MemberRemoveResponse, MemberUpdateRequest, MemberUpdateResponse,
    MoveLeaderRequest, MoveLeaderResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RangeStreamResponse, ResponseHeader, SnapshotRequest, SnapshotResponse, StatusRequest,
    StatusResponse, TxnRequest, TxnResponse, WatchCreateRequest,
};
use raft_api::membership::membership_server::{Membership, MembershipServer};
use raft_api::membership::{
    ChangeRequest, ChangeResponse, IsMemberRequest, IsMemberResponse, MemberState, ShowRequest,
    ShowResponse, TransferLeadershipRequest, TransferLeadershipResponse,
};
use raft_api::mvccpb::KeyValue;
use raft_api::tonic::codegen::{BoxStream, Service, async_trait, tokio_stream};
use raft_api::tonic::{Request, Response, Status, body::Body};
use raft_api::v3electionpb::CampaignRequest;
use raft_api::v3electionpb::election_server::ElectionServer;
use raft_api::v3lockpb::LockRequest;
use raft_api::v3lockpb::lock_server::LockServer;
use raft_net::{Keyring, Socket};
use tokio::net::TcpListener;
use tokio::sync::Notify;

/// A limit that no handshake of a test reaches.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(20);

/// A request that the server has received.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Received {
    Range(RangeRequest),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(CompactionRequest),
    MemberList(MemberListRequest),
    MemberAdd(MemberAddRequest),
    MemberRemove(MemberRemoveRequest),
    MemberUpdate(MemberUpdateRequest),
    MemberPromote(MemberPromoteRequest),
    Change(ChangeRequest),
    TransferLeadership(TransferLeadershipRequest),
    MoveLeader(MoveLeaderRequest),
    Status,
    Alarm(AlarmRequest),
    Defragment,
    HashKv(HashKvRequest),
    Downgrade(DowngradeRequest),
    Snapshot,
    Grant(LeaseGrantRequest),
    Revoke(LeaseRevokeRequest),
    Lock(LockRequest),
    Campaign(CampaignRequest),
    Watch(WatchCreateRequest),
}

/// What a backup consists of.
#[derive(Clone, Debug, Default)]
struct Backup {
    pieces: Vec<Bytes>,
    end: Option<Status>,
}

/// What the server does instead of answering.
#[derive(Debug)]
pub(crate) enum Fault {
    /// Answers with an error.
    Refuse(Status),
    /// Never answers.
    Hang,
    /// Drops the connection.
    HangUp,
}

/// A running server. It stops with its runtime.
#[derive(Clone)]
pub(crate) struct Server(Arc<Shared>);

struct Shared {
    address: SocketAddr,
    received: Mutex<Vec<Received>>,
    faults: Mutex<VecDeque<Fault>>,
    members: Mutex<Vec<Member>>,
    alarms: Mutex<Vec<AlarmMember>>,
    value: Mutex<Bytes>,
    backup: Mutex<Backup>,
    hang_up: Notify,
    /// `None` for plaintext.
    keyring: Option<Arc<Keyring>>,
}

impl Server {
    /// Starts a healthy server without TLS.
    pub(crate) async fn start() -> Self {
        Self::start_with(None).await
    }

    /// Starts a healthy server, which uses TLS if it has a keyring.
    pub(crate) async fn start_with(keyring: Option<Arc<Keyring>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let server = Self(Arc::new(Shared {
            address: listener.local_addr().expect("it is bound"),
            received: Mutex::default(),
            faults: Mutex::default(),
            members: Mutex::default(),
            alarms: Mutex::default(),
            value: Mutex::new(Bytes::from_static(b"stored")),
            backup: Mutex::default(),
            hang_up: Notify::new(),
            keyring,
        }));
        tokio::spawn(server.clone().serve(listener));
        server
    }

    /// Makes the next request end with this fault.
    pub(crate) fn with_fault(self, fault: Fault) -> Self {
        self.0.faults.lock().push_back(fault);
        self
    }

    /// Makes this the membership.
    pub(crate) fn with_members(self, members: Vec<Member>) -> Self {
        *self.0.members.lock() = members;
        self
    }

    /// Raises an alarm.
    pub(crate) fn with_alarm(self, alarm: AlarmMember) -> Self {
        self.0.alarms.lock().push(alarm);
        self
    }

    /// Makes this the value of every key.
    pub(crate) fn with_value(self, value: Bytes) -> Self {
        *self.0.value.lock() = value;
        self
    }

    /// Sets the pieces of the backup that the server sends; with `end`, the stream then fails with
    /// it.
    pub(crate) fn with_backup(self, pieces: &[&[u8]], end: Option<Status>) -> Self {
        let pieces = pieces.iter().map(|piece| Bytes::copy_from_slice(piece)).collect();
        *self.0.backup.lock() = Backup { pieces, end };
        self
    }

    /// Its endpoint.
    pub(crate) fn endpoint(&self) -> String {
        self.0.address.to_string()
    }

    /// All received requests, in order.
    pub(crate) fn received(&self) -> Vec<Received> {
        self.0.received.lock().clone()
    }

    async fn serve(self, listener: TcpListener) {
        while let Ok((socket, _)) = listener.accept().await {
            let server = self.clone();
            tokio::spawn(async move {
                let socket = match &server.0.keyring {
                    Some(keyring) => keyring.accept(socket, HANDSHAKE_TIME_MAX).await,
                    None => Ok(Socket::from(socket)),
                };
                let Ok(socket) = socket else { return };
                let route = service_fn(|request| server.clone().route(request));
                let builder = auto::Builder::new(TokioExecutor::new()).http2_only();
                let connection = builder.serve_connection(TokioIo::new(socket), route);
                tokio::select! {
                    // A client may disconnect at any time.
                    _ = connection => {}
                    () = server.0.hang_up.notified() => {}
                }
            });
        }
    }

    async fn route(
        self,
        request: HttpRequest<Incoming>,
    ) -> Result<http::Response<Body>, std::convert::Infallible> {
        let service = request.uri().path().split('/').nth(1).unwrap_or_default().to_owned();
        match &service[..] {
            "etcdserverpb.KV" => KvServer::new(self).call(request).await,
            "etcdserverpb.Cluster" => ClusterServer::new(self).call(request).await,
            "etcdserverpb.Lease" => LeaseServer::new(self).call(request).await,
            "etcdserverpb.Watch" => WatchServer::new(self).call(request).await,
            "v3lockpb.Lock" => LockServer::new(self).call(request).await,
            "v3electionpb.Election" => ElectionServer::new(self).call(request).await,
            "etcdserverpb.Maintenance" => MaintenanceServer::new(self).call(request).await,
            "raft.v1.Membership" => MembershipServer::new(self).call(request).await,
            // A login never finishes, as on a member without a quorum.
            "etcdserverpb.Auth" => std::future::pending().await,
            other => Ok(Status::unimplemented(other).into_http()),
        }
    }

    fn kv(&self, key: &Bytes) -> KeyValue {
        let (key, value) = (key.clone(), self.0.value.lock().clone());
        KeyValue { key, value, version: 1, ..KeyValue::default() }
    }

    /// Records a request, then injects the next fault, if there is one.
    async fn note(&self, received: Received) -> Result<(), Status> {
        self.0.received.lock().push(received);
        let fault = self.0.faults.lock().pop_front();
        match fault {
            None => Ok(()),
            Some(Fault::Refuse(status)) => Err(status),
            Some(Fault::Hang) => std::future::pending().await,
            Some(Fault::HangUp) => {
                self.0.hang_up.notify_one();
                std::future::pending().await
            }
        }
    }
}

#[async_trait]
impl Kv for Server {
    async fn range(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<RangeResponse>, Status> {
        let request = request.into_inner();
        self.note(Received::Range(request.clone())).await?;
        let kvs = if request.count_only { Vec::new() } else { vec![self.kv(&request.key)] };
        Ok(Response::new(RangeResponse { header: Some(HEADER), kvs, more: false, count: 1 }))
    }

    type RangeStreamStream = BoxStream<RangeStreamResponse>;

    async fn range_stream(
        &self,
        request: Request<RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let last = self.range(request).await?.into_inner();
        let first = RangeResponse { kvs: last.kvs.clone(), ..RangeResponse::default() };
        let parts = [first, RangeResponse { count: 2, ..last }];
        let parts = parts.map(|part| Ok(RangeStreamResponse { range_response: Some(part) }));
        Ok(Response::new(Box::pin(tokio_stream::iter(parts))))
    }

    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let request = request.into_inner();
        self.note(Received::Put(request.clone())).await?;
        let prev_kv = request.prev_kv.then(|| self.kv(&request.key));
        Ok(Response::new(PutResponse { header: Some(HEADER), prev_kv }))
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Result<Response<DeleteRangeResponse>, Status> {
        let request = request.into_inner();
        self.note(Received::DeleteRange(request.clone())).await?;
        let prev_kvs = if request.prev_kv { vec![self.kv(&request.key)] } else { Vec::new() };
        Ok(Response::new(DeleteRangeResponse { header: Some(HEADER), deleted: 1, prev_kvs }))
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        self.note(Received::Txn(request.into_inner())).await?;
        Ok(Response::new(TxnResponse {
            header: Some(HEADER),
            succeeded: true,
            responses: Vec::new(),
        }))
    }

    async fn compact(
        &self,
        request: Request<CompactionRequest>,
    ) -> Result<Response<CompactionResponse>, Status> {
        self.note(Received::Compact(request.into_inner())).await?;
        Ok(Response::new(CompactionResponse { header: Some(HEADER) }))
    }
}

#[async_trait]
impl Cluster for Server {
    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        self.note(Received::MemberList(request.into_inner())).await?;
        let members = self.0.members.lock().clone();
        Ok(Response::new(MemberListResponse { header: Some(HEADER), members }))
    }

    async fn member_add(
        &self,
        request: Request<MemberAddRequest>,
    ) -> Result<Response<MemberAddResponse>, Status> {
        let request = request.into_inner();
        let peer_urls = request.peer_urls.clone();
        self.note(Received::MemberAdd(request)).await?;
        let member = Member { id: NEW, peer_urls, is_learner: true, ..Member::default() };
        let mut members = self.0.members.lock().clone();
        members.push(member.clone());
        let member = Some(member);
        Ok(Response::new(MemberAddResponse { header: Some(HEADER), member, members }))
    }

    async fn member_remove(
        &self,
        request: Request<MemberRemoveRequest>,
    ) -> Result<Response<MemberRemoveResponse>, Status> {
        self.note(Received::MemberRemove(request.into_inner())).await?;
        let members = self.0.members.lock().clone();
        Ok(Response::new(MemberRemoveResponse { header: Some(HEADER), members }))
    }

    async fn member_update(
        &self,
        request: Request<MemberUpdateRequest>,
    ) -> Result<Response<MemberUpdateResponse>, Status> {
        self.note(Received::MemberUpdate(request.into_inner())).await?;
        let members = self.0.members.lock().clone();
        Ok(Response::new(MemberUpdateResponse { header: Some(HEADER), members }))
    }

    async fn member_promote(
        &self,
        request: Request<MemberPromoteRequest>,
    ) -> Result<Response<MemberPromoteResponse>, Status> {
        self.note(Received::MemberPromote(request.into_inner())).await?;
        let members = self.0.members.lock().clone();
        Ok(Response::new(MemberPromoteResponse { header: Some(HEADER), members }))
    }
}

/// The id of every member that is added.
pub(crate) const NEW: u64 = 0xabc;

#[async_trait]
impl Membership for Server {
    async fn show(&self, _: Request<ShowRequest>) -> Result<Response<ShowResponse>, Status> {
        let state = |member: &Member| MemberState {
            id: member.id,
            name: member.name.clone(),
            is_voter: true,
            ..MemberState::default()
        };
        let members = self.0.members.lock().iter().map(state).collect();
        Ok(Response::new(ShowResponse { members, ..ShowResponse::default() }))
    }

    async fn is_member(
        &self,
        _: Request<IsMemberRequest>,
    ) -> Result<Response<IsMemberResponse>, Status> {
        Err(unused())
    }

    async fn change(
        &self,
        request: Request<ChangeRequest>,
    ) -> Result<Response<ChangeResponse>, Status> {
        self.note(Received::Change(request.into_inner())).await?;
        let known = self.0.members.lock().clone();
        let new = Member { id: NEW, ..Member::default() };
        let state = |member: Member| MemberState {
            id: member.id,
            name: member.name,
            peer_urls: member.peer_urls,
            is_voter: member.id != NEW,
            ..MemberState::default()
        };
        let members = known.into_iter().chain([new]).map(state).collect();
        let membership = Some(ShowResponse { cluster_id: 1, members, ..ShowResponse::default() });
        Ok(Response::new(ChangeResponse { membership, added: vec![NEW] }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        let request = request.into_inner();
        self.note(Received::TransferLeadership(request)).await?;
        Ok(Response::new(TransferLeadershipResponse { leader: request.target.max(1) }))
    }
}

#[async_trait]
impl Maintenance for Server {
    async fn alarm(
        &self,
        request: Request<AlarmRequest>,
    ) -> Result<Response<AlarmResponse>, Status> {
        self.note(Received::Alarm(request.into_inner())).await?;
        let alarms = self.0.alarms.lock().clone();
        Ok(Response::new(AlarmResponse { header: Some(HEADER), alarms }))
    }

    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        self.note(Received::Status).await?;
        Ok(Response::new(StatusResponse {
            header: Some(HEADER),
            version: "3.6.14".to_owned(),
            leader: 2,
            ..StatusResponse::default()
        }))
    }

    async fn defragment(
        &self,
        _: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        self.note(Received::Defragment).await?;
        Ok(Response::new(DefragmentResponse { header: None }))
    }

    async fn hash(&self, _: Request<HashRequest>) -> Result<Response<HashResponse>, Status> {
        Err(unused())
    }

    async fn hash_kv(
        &self,
        request: Request<HashKvRequest>,
    ) -> Result<Response<HashKvResponse>, Status> {
        self.note(Received::HashKv(request.into_inner())).await?;
        let (header, hash) = (Some(HEADER), 77);
        Ok(Response::new(HashKvResponse { header, hash, compact_revision: 1, hash_revision: 3 }))
    }

    type SnapshotStream = BoxStream<SnapshotResponse>;

    async fn snapshot(
        &self,
        _: Request<SnapshotRequest>,
    ) -> Result<Response<Self::SnapshotStream>, Status> {
        self.note(Received::Snapshot).await?;
        let Backup { pieces, end } = self.0.backup.lock().clone();
        let answers = pieces
            .into_iter()
            .map(|blob| Ok(SnapshotResponse { blob, ..SnapshotResponse::default() }));
        let answers: Vec<_> = answers.chain(end.map(Err)).collect();
        Ok(Response::new(Box::pin(tokio_stream::iter(answers))))
    }

    async fn move_leader(
        &self,
        request: Request<MoveLeaderRequest>,
    ) -> Result<Response<MoveLeaderResponse>, Status> {
        self.note(Received::MoveLeader(request.into_inner())).await?;
        Ok(Response::new(MoveLeaderResponse { header: None }))
    }

    async fn downgrade(
        &self,
        request: Request<DowngradeRequest>,
    ) -> Result<Response<DowngradeResponse>, Status> {
        self.note(Received::Downgrade(request.into_inner())).await?;
        let (header, version) = (Some(HEADER), "3.6.0".to_owned());
        Ok(Response::new(DowngradeResponse { header, version }))
    }
}

fn unused() -> Status {
    Status::unimplemented("no command of raftctl calls this")
}

const HEADER: ResponseHeader =
    ResponseHeader { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 };
