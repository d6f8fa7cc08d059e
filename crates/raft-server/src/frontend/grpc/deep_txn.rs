//! Reads transactions that are nested more deeply than prost reads messages.
//!
//! prost stops at a hundred messages inside each other, which are fifty transactions; etcd allows
//! as many as there may be operations. What prost refuses is read again here, level by level, with
//! a limit of its own.

use bytes::Bytes;
use raft_api::EtcdError;
use raft_api::etcdserverpb as pb;
use raft_api::etcdserverpb::request_op::Request;
use raft_api::prost::{self, Message};
use raft_api::tonic::Status;
use raft_kv::TXN_DEPTH_MAX;

use super::kv_fast_path::decode;

/// Reads a transaction.
///
/// # Errors
///
/// A status for a message that is no transaction, or too deep.
pub(super) fn decode_txn(message: Bytes) -> Result<pb::TxnRequest, Status> {
    // Cloning `Bytes` copies no data.
    pb::TxnRequest::decode(message.clone()).or_else(|_| txn(message, TXN_DEPTH_MAX))
}

/// A transaction whose operations are not read yet.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "prost")]
struct ShallowTxn {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<pb::Compare>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    success: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "3")]
    failure: Vec<Bytes>,
}

/// An operation that is a transaction, or something else.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "prost")]
struct ShallowOp {
    #[prost(bytes = "bytes", optional, tag = "4")]
    txn: Option<Bytes>,
}

fn txn(message: Bytes, levels: usize) -> Result<pb::TxnRequest, Status> {
    let levels = levels.checked_sub(1).ok_or(EtcdError::TooManyOps)?;
    let ShallowTxn { compare, success, failure } = decode(message)?;
    let ops = |ops: Vec<Bytes>| -> Result<Vec<pb::RequestOp>, Status> {
        ops.into_iter().map(|message| op(message, levels)).collect()
    };
    Ok(pb::TxnRequest { compare, success: ops(success)?, failure: ops(failure)? })
}

fn op(message: Bytes, levels: usize) -> Result<pb::RequestOp, Status> {
    let ShallowOp { txn: Some(inner) } = decode(message.clone())? else { return decode(message) };
    Ok(pb::RequestOp { request: Some(Request::RequestTxn(txn(inner, levels)?)) })
}

#[cfg(test)]
mod tests {
    use raft_api::tonic::Code;

    use super::*;

    fn nested(levels: usize) -> pb::TxnRequest {
        let key = Bytes::from_static(b"k");
        let mut request = Request::RequestPut(pb::PutRequest { key, ..Default::default() });
        for _ in 0..levels {
            let success = vec![pb::RequestOp { request: Some(request) }];
            request = Request::RequestTxn(pb::TxnRequest { success, ..Default::default() });
        }
        let Request::RequestTxn(txn) = request else { panic!("there is a level") };
        txn
    }

    #[test]
    fn transactions_are_read_to_etcd_s_depth() {
        for levels in [1, 49, 50, 51, TXN_DEPTH_MAX] {
            let txn = nested(levels);
            assert_eq!(decode_txn(txn.encode_to_vec().into()).unwrap(), txn, "{levels}");
        }
        let status = decode_txn(nested(TXN_DEPTH_MAX + 1).encode_to_vec().into()).unwrap_err();
        assert_eq!(EtcdError::from_status(&status), Some(EtcdError::TooManyOps));
        let status = decode_txn(Bytes::from_static(b"\x08\x01")).unwrap_err();
        assert_eq!(status.code(), Code::Internal);
        assert!(status.message().starts_with("grpc: error unmarshalling request: "), "{status}");
    }
}
