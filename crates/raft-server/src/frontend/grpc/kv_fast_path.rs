//! The fast path for unary calls of the KV service, which bypasses tonic. Nearly all calls are
//! such, and tonic's overhead costs more than the call.

use std::sync::Arc;

use bytes::Bytes;
use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_api::prost::Message;
use raft_api::tonic::Status;
use raft_api::tonic::codegen::tokio_stream;

use super::compression::compress;
use super::deep_txn::{decode_txn, decoded_bytes};
use super::go_status::malformed_message;
use super::{PendingReply, reply};
use crate::api::Api;
use crate::api::call::Origin;
use crate::api::encoding::Reply;
use crate::api::encoding::framing::{PREFIX_BYTES, message_len, only_message};
use crate::api::encoding::message::KvMessage;
use crate::api::encoding::response::of_pieces;
use crate::api::kv::{applied_but, is_read_only};
use crate::api::memory_budget::Reservation;
use crate::store::overtaken::UntilOvertaken;
use crate::telemetry::metrics::MethodMetrics;

/// A decoded call.
pub(super) enum StoreCall {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
}

impl StoreCall {
    /// Reads a call. `None` if it is another method, or no whole message: tonic refuses that.
    pub(super) fn read(
        path: &str,
        body: &Bytes,
        max_txn_ops: usize,
        reservation: &Reservation,
    ) -> Option<Result<Self, Status>> {
        let method = path.strip_prefix("/etcdserverpb.KV/")?;
        let decode: fn(Bytes) -> Result<Self, Status> = match method {
            "Range" => |message| decode(message).map(Self::Range),
            "Put" => |message| decode(message).map(Self::Put),
            "DeleteRange" => |message| decode(message).map(Self::DeleteRange),
            "Txn" => |message| decode_txn(message).map(Self::Txn),
            _ => return None,
        };
        if message_len(body).is_some_and(|len| PREFIX_BYTES + len < body.len()) {
            // tonic would answer the first message, and build all of that answer in memory.
            let text = "cardinality violation: received multiple request messages for \
                        non-client-streaming RPC";
            return Some(Err(Status::internal(text)));
        }
        only_message(body).map(|message| {
            if method == "Txn"
                && let bytes @ 1.. = decoded_bytes(&message, max_txn_ops)?
            {
                reservation.grow(bytes).map_err(|_| EtcdError::TooManyRequests)?;
            }
            decode(message)
        })
    }

    /// Executes the call. Each kind has a future of its own size, because a future is copied.
    pub(super) fn answer(self, call: Call) -> PendingReply {
        macro_rules! run {
            ($run:ident, $request:ident, $is_read:expr) => {
                Box::pin(async move {
                    let message = match call.api.$run(&call.origin, &$request).await {
                        Ok(message) if call.is_gzip => Box::new(message),
                        Ok(message) => return call.plain(message, $is_read),
                        Err(status) => return reply(Err(status), &call.method),
                    };
                    Box::pin(call.compressed(message, $is_read)).await
                })
            };
        }
        match self {
            Self::Range(request) => run!(run_range, request, true),
            Self::Put(request) => run!(run_put, request, false),
            Self::DeleteRange(request) => run!(run_delete, request, false),
            Self::Txn(request) => run!(run_txn, request, is_read_only(&request)),
        }
    }
}

/// What a call needs beside its request.
pub(super) struct Call {
    pub(super) api: Arc<Api>,
    pub(super) origin: Origin,
    /// Whether the client wants a compressed response.
    pub(super) is_gzip: bool,
    pub(super) method: Arc<MethodMetrics>,
}

impl Call {
    fn plain(&self, mut message: KvMessage, is_read: bool) -> Reply {
        if message.is_short() {
            return reply(Ok(Reply::Message(message.next().unwrap_or_default())), &self.method);
        }
        let pieces = UntilOvertaken::new(message, &self.api.0.store)
            .map(move |piece| piece.map_err(|end| if is_read { end } else { applied_but(&end) }));
        reply(Ok(Reply::Http(of_pieces(tokio_stream::iter(pieces)))), &self.method)
    }

    async fn compressed(&self, message: Box<KvMessage>, is_read: bool) -> Reply {
        if let Some(reservation) = self.origin.reservation.clone()
            && let Some(answer) = compress(&self.api.0, &message, reservation).await
        {
            return reply(Ok(Reply::Http(answer)), &self.method);
        }
        self.plain(*message, is_read)
    }
}

pub(super) fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|error| malformed_message(&error))
}
