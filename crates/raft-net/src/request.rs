//! Requests of one host to another, such as a membership change that only the leader accepts.
//!
//! The protocol between nodes does not depend on them. They may be slow, and have no order.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

/// Maximum size of a request or a response in bytes.
pub(crate) const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// Answers the requests of other hosts.
pub type RequestHandler = Arc<dyn Fn(Bytes) -> ResponseFuture<Bytes> + Send + Sync>;

/// A future that a transport and its host pass to each other.
pub type ResponseFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The handler of a node, once it is set.
#[derive(Default)]
pub(crate) struct HandlerSlot(pub(crate) OnceLock<RequestHandler>);

impl fmt::Debug for HandlerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HandlerSlot").field(&self.0.get().is_some()).finish()
    }
}

/// Why a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// It was not sent: the node is unreachable, or runs a release that accepts no requests.
    #[error("the request was not sent")]
    NotSent,
    /// It was sent, and the connection was lost before the response arrived.
    #[error("the connection was lost before the response arrived")]
    NoResponse,
}
