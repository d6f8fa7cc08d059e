//! The fast path for unary calls of the KV service, which bypasses tonic. Nearly all calls are
//! such, and tonic's overhead costs more than the call.

use std::sync::Arc;

use bytes::Bytes;
use http::Extensions;
use raft_api::etcdserverpb as pb;
use raft_api::etcdserverpb::kv_server::Kv as _;
use raft_api::prost::Message;
use raft_api::tonic::metadata::MetadataMap;
use raft_api::tonic::{self, Status};

use super::compression::compress;
use super::deep_txn::decode_txn;
use super::go_status::malformed_message;
use crate::api::Api;
use crate::api::encoding::Reply;
use crate::api::encoding::framing::{framed, only_message};
use crate::api::encoding::range::txn_answer;
use crate::api::encoding::response::Answer;
use crate::api::memory_budget::Reservation;

/// A decoded call.
pub(super) enum StoreCall {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
}

impl StoreCall {
    /// Reads a call. `None` if it is another method, or not one message: tonic refuses that.
    pub(super) fn read(path: &str, body: &Bytes) -> Option<Result<Self, Status>> {
        let method = path.strip_prefix("/etcdserverpb.KV/")?;
        let decode: fn(Bytes) -> Result<Self, Status> = match method {
            "Range" => |message| decode(message).map(Self::Range),
            "Put" => |message| decode(message).map(Self::Put),
            "DeleteRange" => |message| decode(message).map(Self::DeleteRange),
            "Txn" => |message| decode_txn(message).map(Self::Txn),
            _ => return None,
        };
        only_message(body).map(decode)
    }

    /// Executes the call. The service finds the caller in the extensions. `gzip` is the reservation
    /// for a compressed response, if the client wants one.
    pub(super) async fn answer(
        self,
        api: Arc<Api>,
        extensions: Extensions,
        gzip: Option<Arc<Reservation>>,
    ) -> Result<Reply, Status> {
        let answer = match self {
            Self::Range(message) => {
                api.read_range(request(message, extensions)).await?.into_answer()?
            }
            Self::Put(message) => short(&api.put(request(message, extensions)).await?),
            Self::DeleteRange(message) => {
                short(&api.delete_range(request(message, extensions)).await?)
            }
            Self::Txn(message) => {
                let txn = Box::pin(api.run_txn(request(message, extensions))).await?;
                txn_answer(api.0.header(txn.revision), txn)?
            }
        };
        let answer = match gzip {
            Some(reservation) => compress(answer, reservation).await,
            None => answer,
        };
        Ok(answer.into_reply())
    }
}

fn request<T>(message: T, extensions: Extensions) -> tonic::Request<T> {
    tonic::Request::from_parts(MetadataMap::new(), extensions, message)
}

fn short(answer: &tonic::Response<impl Message>) -> Answer {
    Answer::Short(framed(answer.get_ref()))
}

pub(super) fn decode<T: Message + Default>(message: Bytes) -> Result<T, Status> {
    T::decode(message).map_err(|error| malformed_message(&error))
}
