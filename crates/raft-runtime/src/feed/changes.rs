//! `Changes`: the stream of a feed, whether its pages come from this node or from another.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use raft_core::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::ReadError;
use crate::feed::Position;
use crate::feed::page::Page;
use crate::typed::encoding::Format;

/// What has changed the state of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<C> {
    /// The group has applied this command, whatever its answer was.
    Command(C),
    /// The group has given a part away; see [`State::split_group`](crate::State::split_group).
    Split {
        /// The group that has the part now, and a feed of its own.
        new: GroupId,
        /// Where the state was split.
        at: Bytes,
        /// The position in the feed of the new group at which that has just the part.
        start: Position,
    },
}

/// Why a feed has no next change. Each of these ends the stream, except for `Unavailable`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The consumer is too far behind.
    #[error("the log no longer has the changes after this position: begin again from the state")]
    Compacted,
    /// The position is of another group, or the group was restored or has lost its last commands.
    #[error("the position is of another history: begin again from the state")]
    OtherHistory,
    /// This program would not read the next command as the group did.
    #[error("{reason}")]
    Unreadable {
        /// The cause and the remedy.
        reason: String,
    },
    /// The replica of a local handle has stopped, or a node refuses this client.
    #[error("{0}")]
    Ended(ReadError),
    /// No node could continue the feed within the time limit. The stream tries again if it is
    /// polled again.
    #[error("{0}")]
    Unavailable(ReadError),
}

impl From<ReadError> for FeedError {
    fn from(error: ReadError) -> Self {
        if matches!(error, ReadError::Stopped | ReadError::Refused { .. }) {
            Self::Ended(error)
        } else {
            Self::Unavailable(error)
        }
    }
}

/// Waits for the entry after a position, and returns a page that has it.
pub(crate) type PageFuture = Pin<Box<dyn Future<Output = Result<Bytes, FeedError>> + Send>>;

/// The changes of a group after a position, each once and in order, with its own position.
///
/// It is a [`Stream`] that waits for further changes. It reads only while it is polled, and a call
/// of [`next`](Self::next) can be cancelled without losing a change.
#[must_use = "a stream does nothing until it is polled"]
pub struct Changes<C> {
    position: Position,
    format: Format,
    source: Box<dyn FnMut(Position) -> PageFuture + Send>,
    step: Step,
    command: std::marker::PhantomData<fn() -> C>,
}

enum Step {
    Idle,
    Waiting(PageFuture),
    Reading(Page),
    Ended,
}

type Item<C> = Result<(Position, Change<C>), FeedError>;

impl<C: Serialize + DeserializeOwned> Changes<C> {
    pub(crate) fn new(
        position: Position,
        format: Format,
        source: impl FnMut(Position) -> PageFuture + Send + 'static,
    ) -> Self {
        let (source, command) = (Box::new(source), std::marker::PhantomData);
        Self { position, format, source, step: Step::Idle, command }
    }

    /// Waits for the next change. `None` after an error that ends the stream.
    pub async fn next(&mut self) -> Option<Result<(Position, Change<C>), FeedError>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// The position from which another stream continues this one. It also passes entries that
    /// change nothing, so it may be later than that of the last change.
    pub const fn position(&self) -> Position {
        self.position
    }

    fn poll_change(&mut self, context: &mut Context<'_>) -> Poll<Item<C>> {
        let unreadable = |reason: String| FeedError::Unreadable { reason };
        let malformed = |error| unreadable(format!("{error}: a node runs a later library"));
        loop {
            match &mut self.step {
                Step::Idle | Step::Ended => self.step = Step::Waiting((self.source)(self.position)),
                Step::Waiting(page) => {
                    let page = ready!(page.as_mut().poll(context))?;
                    self.step = Step::Reading(Page::new(page).map_err(malformed)?);
                }
                Step::Reading(page) => {
                    let Some((position, effect)) = page.next().map_err(malformed)? else {
                        (self.position, self.step) = (Position(page.last), Step::Idle);
                        continue;
                    };
                    if position.id.index <= self.position.index() {
                        continue;
                    }
                    let change = match effect {
                        Change::Split { new, at, start } => Change::Split { new, at, start },
                        Change::Command(bytes) => {
                            let command = self.format.read_command(position.id, bytes);
                            Change::Command(command.map_err(|it| unreadable(it.reason().into()))?)
                        }
                    };
                    self.position = Position(position);
                    return Poll::Ready(Ok((self.position, change)));
                }
            }
        }
    }
}

impl<C: Serialize + DeserializeOwned> Stream for Changes<C> {
    type Item = Result<(Position, Change<C>), FeedError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Item<C>>> {
        if matches!(self.step, Step::Ended) {
            return Poll::Ready(None);
        }
        let item = ready!(self.poll_change(context));
        match &item {
            Ok(_) => {}
            Err(FeedError::Unavailable(_)) => self.step = Step::Idle,
            Err(_) => self.step = Step::Ended,
        }
        Poll::Ready(Some(item))
    }
}

impl<C> fmt::Debug for Changes<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").field("position", &self.position).finish_non_exhaustive()
    }
}
