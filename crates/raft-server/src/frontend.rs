//! Turns the sockets of clients into calls of the services in [`api`](crate::api).
//!
//! A connection passes `listener`, `accept`, `handshake` and `http2`. The `router` gives each
//! request to `grpc`, to the JSON `gateway`, to the `console` or to the `probes`.

pub(crate) mod accept;
pub(crate) mod connection_info;
pub mod connection_limiter;
pub mod console;
pub(crate) mod gateway;
pub mod grpc;
pub mod handshake;
pub(crate) mod http2;
pub(crate) mod listener;
pub mod metered_io;
pub mod probes;
pub(crate) mod router;
pub mod worker_pool;
