//! The types that a group has for its clients, and a replica as a listener uses it.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;

use crate::driver::registry::Typed;
use crate::feed::Position;
use crate::handle::raft::{Consistency, Raft};
use crate::remote::wire::Failure;
use crate::typed::database::Database;
use crate::typed::encoding::{Encoding, Format};
use crate::typed::replicated::Replicated;
use crate::typed::replicated_database::ReplicatedDatabase;
use crate::typed::schema::Shape;
use crate::typed::state::{State, TypedStateMachine};

/// The questions that remote clients can ask a [`State`]. They have its encoding.
pub trait Queries: State {
    /// A question.
    type Query: Serialize + DeserializeOwned + Send;

    /// Its answer.
    type Found: Serialize + DeserializeOwned + Send;

    /// Answers a question. Commands and other clients wait meanwhile, so keep it short.
    fn query(&self, query: Self::Query) -> Self::Found;
}

/// The questions that remote clients can ask a [`Database`].
pub trait DatabaseQueries: Database {
    /// A question.
    type Query: Serialize + DeserializeOwned + Send;

    /// Its answer.
    type Found: Serialize + DeserializeOwned + Send;

    /// Answers a question, on a thread that may block.
    fn query(view: Self::View, query: Self::Query) -> Self::Found;
}

/// The types of a [`Replicated`] or a [`ReplicatedDatabase`], for its [`Remote`](super::Remote).
pub trait Served: 'static {
    /// As [`State::Command`].
    type Command: Serialize + DeserializeOwned + Send;
    /// As [`State::Answer`].
    type Answer: Serialize + DeserializeOwned + Send;
    /// As [`Queries::Query`].
    type Query: Serialize + DeserializeOwned + Send;
    /// As [`Queries::Found`].
    type Found: Serialize + DeserializeOwned + Send;
    /// As [`State::ENCODING`].
    const ENCODING: Encoding;
    /// As [`State::VERSION`].
    const VERSION: u32;
}

impl<S: Queries> Served for Replicated<S> {
    type Command = S::Command;
    type Answer = S::Answer;
    type Query = S::Query;
    type Found = S::Found;
    const ENCODING: Encoding = S::ENCODING;
    const VERSION: u32 = S::VERSION;
}

impl<D: DatabaseQueries> Served for ReplicatedDatabase<D> {
    type Command = D::Command;
    type Answer = D::Answer;
    type Query = D::Query;
    type Found = D::Found;
    const ENCODING: Encoding = Encoding::Named;
    const VERSION: u32 = D::VERSION;
}

pub(super) const fn format<H: Served>() -> Format {
    Format::new(H::ENCODING, H::VERSION)
}

/// The parts of all that a client sends and receives, except for a state.
pub(super) fn shape<H: Served>() -> Shape {
    Shape::of_calls::<H, H::Command, H::Answer, H::Query, H::Found>(H::ENCODING)
}

/// A value for a client, with the position of the state if it has asked for that.
pub(super) type Found<'a> =
    Pin<Box<dyn Future<Output = Result<(Position, Bytes), Failure>> + Send + 'a>>;

/// A replica without its types.
pub(super) trait Service: Send + Sync {
    fn handle(&self) -> &Raft;
    /// The parts of its calls, and those of its state.
    fn shapes(&self) -> [Shape; 2];
    fn check(&self, command: &[u8]) -> Result<(), String>;
    /// Without a position, it reads the state as it is.
    fn query(&self, query: Bytes, at: At) -> Found<'_>;
    fn state(&self) -> Found<'_>;
}

#[derive(Clone, Copy)]
pub(super) enum At {
    /// It waits this long for a command that is being applied.
    Present(Duration),
    Position,
}

/// Gives the service of a replica if that has a certain type.
pub(super) type Kind = fn(Typed) -> Option<Arc<dyn Service>>;

pub(super) fn kind<H: Service + 'static>(replica: Typed) -> Option<Arc<dyn Service>> {
    Some(replica.downcast::<H>().ok()?)
}

impl<S: Queries> Service for Replicated<S> {
    fn handle(&self) -> &Raft {
        self.raft()
    }

    fn shapes(&self) -> [Shape; 2] {
        [shape::<Self>(), Shape::of::<S>().0]
    }

    fn check(&self, command: &[u8]) -> Result<(), String> {
        format::<Self>().read_limited::<S::Command>(command).map(drop)
    }

    fn query(&self, query: Bytes, at: At) -> Found<'_> {
        Box::pin(async move {
            let query = format::<Self>().read_limited(&query).map_err(Failure::Unreadable)?;
            let look = move |state: &S| state.query(query);
            let (position, found) = match at {
                At::Present(limit) => (
                    Position::START,
                    self.with_timeout(limit).read(Consistency::Stale, look).await?,
                ),
                At::Position => self.read_with_position(look).await?,
            };
            Ok((position, format::<Self>().write_answer(found)))
        })
    }

    fn state(&self) -> Found<'_> {
        Box::pin(async move {
            let (position, state) = self.read_with_position(S::clone).await?;
            let encode = || TypedStateMachine::<S>::FORMAT.write_checked::<S>(state);
            let bytes = spawn_blocking(encode).await.unwrap_or_else(|it| Err(it.to_string()));
            let failed =
                |reason| Failure::Refused(format!("the state cannot be encoded: {reason}"));
            Ok((position, bytes.map_err(failed)?))
        })
    }
}

impl<D: DatabaseQueries> Service for ReplicatedDatabase<D> {
    fn handle(&self) -> &Raft {
        self.raft()
    }

    fn shapes(&self) -> [Shape; 2] {
        [shape::<Self>(), Shape::default()]
    }

    fn check(&self, command: &[u8]) -> Result<(), String> {
        format::<Self>().read_limited::<D::Command>(command).map(drop)
    }

    fn query(&self, query: Bytes, at: At) -> Found<'_> {
        Box::pin(async move {
            let query = format::<Self>().read_limited(&query).map_err(Failure::Unreadable)?;
            let look = move |view| format::<Self>().write_answer(D::query(view, query));
            Ok(match at {
                At::Present(limit) => (
                    Position::START,
                    self.with_timeout(limit).read(Consistency::Stale, look).await?,
                ),
                At::Position => self.read_with_position(look).await?,
            })
        })
    }

    fn state(&self) -> Found<'_> {
        let reason = "the group has a database: use `query_with_position`";
        Box::pin(std::future::ready(Err(Failure::Refused(reason.to_owned()))))
    }
}
