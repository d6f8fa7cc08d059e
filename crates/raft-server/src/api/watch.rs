//! The Watch service. `watch/stream.rs` serves the stream of one client.

pub(crate) mod stream;

use std::sync::Arc;

use raft_api::etcdserverpb as pb;
use raft_api::etcdserverpb::watch_server::Watch;
use raft_api::tonic::codegen::tokio_stream::wrappers::ReceiverStream;
use raft_api::tonic::{Request, Response, Status, Streaming, async_trait};
use tokio::sync::mpsc;

use self::stream::{ANSWERS_MAX, Refused, WatchStream};
use super::Api;
use super::memory_budget::Reservation;
use super::stream_metrics::{Streamed, needs_leader};
use crate::auth::Opener;

#[async_trait]
impl Watch for Api {
    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn watch(
        &self,
        mut request: Request<Streaming<pb::WatchRequest>>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        self.0.must_serve_streams()?;
        let needs_leader = needs_leader(&request);
        let refused = request.extensions_mut().remove::<Refused>();
        let reservation = request.extensions_mut().remove::<Arc<Reservation>>();
        let streamed = Streamed::new(&self.0, "/etcdserverpb.Watch/Watch");
        let (opener, requests) = (Opener::from_request(&request), request.into_inner());
        let (answers, waiting) = mpsc::channel(ANSWERS_MAX);
        let member = Arc::clone(&self.0);
        let stream =
            WatchStream { member, opener, refused, answers, reservation, needs_leader, streamed };
        tokio::spawn(stream.serve(requests));
        Ok(Response::new(ReceiverStream::new(waiting)))
    }
}
