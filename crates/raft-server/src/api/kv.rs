//! The KV service: Range, Put, `DeleteRange`, Txn, Compact.

use std::sync::Arc;

use raft_api::etcdserverpb::kv_server::Kv;
use raft_api::tonic::codegen::{BoxStream, tokio_stream};
use raft_api::tonic::{Request, Response, Status, async_trait};
use raft_api::{EtcdError, etcdserverpb as pb};
use raft_kv::{Command, CompactionRequest, Response as Answer, TxnResponse};
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use super::Api;
use super::encoding::range::RangeMessage;
use super::encoding::range_stream::{self, RangeParts};
use crate::auth::{Caller, Opener, known};
use crate::store::protobuf;

impl Api {
    /// Waits until the local store may answer a read.
    pub(super) async fn wait_until_readable(&self, is_serializable: bool) -> Result<(), Status> {
        self.0.must_have_right_data()?;
        self.0.must_not_be_excluded()?;
        if is_serializable {
            self.0.must_have_caught_up().await
        } else {
            self.0.log.linearizable().await
        }
    }

    /// Reads a range for an answer that is encoded while it is sent.
    pub(crate) async fn read_range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<RangeMessage, Status> {
        let (caller, request) = Caller::take(request);
        let range = protobuf::range(&request);
        range.validate().map_err(|error| protobuf::refused(&error))?;
        self.wait_until_readable(request.serializable).await?;
        let (member, is_short) = (Arc::clone(&self.0), self.0.store.is_short(&range));
        let read = move || -> Result<_, Status> {
            let range = protobuf::range(&request);
            let reader = member.store.read_range_for(known(caller.as_ref()), &range);
            let reader = reader.map_err(|error| protobuf::refused(&error))?;
            Ok(RangeMessage::new(member.header(reader.revision), reader))
        };
        let began = Instant::now();
        let read = offload_if_long(is_short, read).await?;
        self.0.metrics.ranged(read.is_ok(), began.elapsed());
        read
    }

    /// Executes a transaction.
    pub(crate) async fn run_txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<TxnResponse, Status> {
        let (caller, request) = Caller::take(request);
        let txn = protobuf::txn(&request)?;
        let is_read_only = txn.is_read_only();
        let is_short = is_read_only && self.0.store.is_short_txn(&txn);
        let command = Command::Txn(txn);
        command.validate(&self.0.limits()).map_err(|error| protobuf::refused(&error))?;
        let answer = if is_read_only {
            drop(command);
            self.wait_until_readable(is_serializable(&request)).await?;
            let (store, metrics) = (self.0.store.clone(), Arc::clone(&self.0.metrics));
            let read = move || {
                let txn = protobuf::txn(&request)?;
                let answer = store.read_txn_for(known(caller.as_ref()), &txn);
                if let Ok(answer) = &answer {
                    metrics.txn_read(&txn, answer);
                }
                answer.map_err(|error| protobuf::refused(&error))
            };
            Answer::Txn(offload_if_long(is_short, read).await??)
        } else {
            self.0.propose(caller, &command, &request).await?
        };
        let Answer::Txn(answer) = answer else { return Err(mismatched()) };
        Ok(answer)
    }
}

#[async_trait]
impl Kv for Api {
    type RangeStreamStream = BoxStream<pb::RangeStreamResponse>;

    async fn range(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<pb::RangeResponse>, Status> {
        let message = self.read_range(request).await?;
        Ok(Response::new(message.into_response()))
    }

    async fn range_stream(
        &self,
        request: Request<pb::RangeRequest>,
    ) -> Result<Response<Self::RangeStreamStream>, Status> {
        let asked = request.get_ref();
        protobuf::range(asked).validate().map_err(|error| protobuf::refused(&error))?;
        range_stream::check(asked)?;
        let (member, opener, asked) =
            (Arc::clone(&self.0), Opener::from_request(&request), asked.clone());
        let parts = RangeParts::new(self.read_range(request).await?).map(move |part| {
            member.must_serve_streams()?;
            member.must_be_allowed_to_read(&opener, (&asked.key, &asked.range_end))?;
            part
        });
        Ok(Response::new(Box::pin(tokio_stream::iter(parts))))
    }

    async fn put(
        &self,
        request: Request<pb::PutRequest>,
    ) -> Result<Response<pb::PutResponse>, Status> {
        let (caller, request) = Caller::take(request);
        let command = Command::Put(protobuf::put(&request));
        command.validate(&self.0.limits()).map_err(|error| protobuf::refused(&error))?;
        let Answer::Put(answer) = self.0.propose(caller, &command, &request).await? else {
            return Err(mismatched());
        };
        let (revision, mut response) = protobuf::put_response(answer);
        response.header = self.0.header(revision);
        Ok(Response::new(response))
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let (caller, request) = Caller::take(request);
        let command = Command::DeleteRange(protobuf::delete_range(&request));
        command.validate(&self.0.limits()).map_err(|error| protobuf::refused(&error))?;
        let Answer::DeleteRange(answer) = self.0.propose(caller, &command, &request).await? else {
            return Err(mismatched());
        };
        let (revision, mut response) = protobuf::delete_response(answer);
        response.header = self.0.header(revision);
        Ok(Response::new(response))
    }

    async fn txn(
        &self,
        request: Request<pb::TxnRequest>,
    ) -> Result<Response<pb::TxnResponse>, Status> {
        let (revision, mut response) = protobuf::txn_response(self.run_txn(request).await?);
        response.header = self.0.header(revision);
        Ok(Response::new(response))
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let (caller, request) = Caller::take(request);
        let pb::CompactionRequest { revision, physical } = request;
        let command = Command::Compact(CompactionRequest { revision, physical });
        let Answer::Compact(answer) = self.0.propose(caller, &command, &request).await? else {
            return Err(mismatched());
        };
        if physical {
            self.0.quota.reclaim().await;
        }
        let header = self.0.header(answer.revision);
        Ok(Response::new(pb::CompactionResponse { header }))
    }
}

/// Runs a short read on this thread. A long one moves to a blocking thread, so that it does not
/// delay the other connections of this thread.
async fn offload_if_long<T: Send + 'static>(
    is_short: bool,
    read: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    if is_short {
        return Ok(read());
    }
    spawn_blocking(read).await.map_err(|_| EtcdError::Stopped.into())
}

/// Whether every range of a read-only transaction may be answered locally. A transaction without
/// operations may not, so that its compares are linearizable.
fn is_serializable(request: &pb::TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure).peekable();
    ops.peek().is_some()
        && ops.all(|op| match &op.request {
            Some(pb::request_op::Request::RequestRange(range)) => range.serializable,
            Some(_) | None => false,
        })
}

/// The error for a response of the store that does not match the request, which is a bug.
fn mismatched() -> Status {
    Status::internal("etcdserver: the store's answer does not belong to the request")
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// A read of a million keys waits on a thread of its own; one of a single key is not worth it.
    #[tokio::test]
    async fn a_long_read_leaves_the_thread_to_others() {
        let here = thread::current().id();
        let place = || thread::current().id();
        assert_eq!(offload_if_long(true, place).await.unwrap(), here);
        assert_ne!(offload_if_long(false, place).await.unwrap(), here);
    }
}
