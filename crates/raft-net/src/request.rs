//! Requests of one host to another, such as a membership change that only the leader accepts.
//!
//! The protocol between nodes does not depend on them. They may be slow, and have no order.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

/// Maximum size of a response, or of a guest's request, in bytes.
pub(crate) const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// A function that handles requests from other hosts and returns the response.
pub type RequestHandler = Arc<dyn Fn(Bytes) -> ResponseFuture<Bytes> + Send + Sync>;

/// A boxed future that resolves to a response.
pub type ResponseFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The handler of a node, once it is set.
#[derive(Default)]
pub(crate) struct HandlerSlot(pub(crate) OnceLock<RequestHandler>);

impl fmt::Debug for HandlerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HandlerSlot").field(&self.0.get().is_some()).finish()
    }
}

/// The reason why a request got no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError {
    /// The request wasn't sent, because the node is unreachable or runs a release that doesn't
    /// accept requests.
    #[error("the request was not sent")]
    NotSent,
    /// The request was sent, but the connection was lost before the response arrived.
    #[error("the connection was lost before the response arrived")]
    NoResponse,
}
