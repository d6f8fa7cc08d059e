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
use crate::api::Api;
use crate::api::call::Origin;
use crate::api::encoding::Reply;
use crate::api::encoding::framing::{PREFIX_BYTES, message_len, only_message};
use crate::api::encoding::response::of_pieces;
use crate::api::kv::{applied_but, is_read_only};
use crate::api::memory_budget::Reservation;
use crate::store::overtaken::UntilOvertaken;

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

    /// Executes the call. `is_gzip` is whether the client wants a compressed response.
    pub(super) async fn answer(
        self,
        api: Arc<Api>,
        origin: Origin,
        is_gzip: bool,
    ) -> Result<Reply, Status> {
        let mut message = match &self {
            Self::Range(request) => api.run_range(&origin, request).await?,
            Self::Put(request) => api.run_put(&origin, request).await?,
            Self::DeleteRange(request) => Box::pin(api.run_delete(&origin, request)).await?,
            Self::Txn(request) => Box::pin(api.run_txn(&origin, request)).await?,
        };
        if is_gzip
            && let Some(reservation) = origin.reservation
            && let Some(answer) = Box::pin(compress(&api.0, &message, reservation)).await
        {
            return Ok(Reply::Http(answer));
        }
        if message.is_short() {
            return Ok(Reply::Message(message.next().unwrap_or_default()));
        }
        let is_read = match &self {
            Self::Range(_) => true,
            Self::Txn(txn) => is_read_only(txn),
            Self::Put(_) | Self::DeleteRange(_) => false,
        };
        let pieces = UntilOvertaken::new(message, &api.0.store)
            .map(move |piece| piece.map_err(|end| if is_read { end } else { applied_but(&end) }));
        Ok(Reply::Http(of_pieces(tokio_stream::iter(pieces))))
    }
}

pub(super) fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|error| malformed_message(&error))
}
