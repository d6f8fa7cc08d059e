//! `Changes`: the stream of a feed, whether its pages come from this node or from another.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{self, Poll, ready};

use bytes::Bytes;
use futures_core::Stream;
use raft_core::GroupId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::ReadError;
use crate::feed::page::{Page, Record};
use crate::feed::{Position, Step};
use crate::typed::encoding::Format;

/// One change to a group's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<C> {
    /// The group applied this command. The feed also includes commands for which your `apply`
    /// returned an error as the result.
    Command(C),
    /// The group moved part of its state to a new group. See
    /// [`State::split_group`](crate::State::split_group).
    Split {
        /// The new group, which has its own feed.
        new: GroupId,
        /// The split point that was passed to `split_group`.
        at: Bytes,
        /// Where to start following the new group's feed. At this position, the new group holds
        /// exactly the data that was split off.
        start: Position,
    },
}

/// The error returned when a feed can't deliver the next change. Every error except
/// [`Unavailable`](Self::Unavailable) ends the stream.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The consumer is so far behind that the log entries it needs have been deleted. Read the
    /// current state and follow the feed from there.
    ///
    /// This can also happen after [`Raft::compact_log`](crate::Raft::compact_log), on a new or
    /// moved replica, in an idle group that shares a node with busy ones, and after more than 128
    /// leader changes or 65,536 retried commands.
    #[error(
        "the changes after this position have been compacted; read the current state, and follow \
         the feed from there"
    )]
    Compacted,
    /// The position doesn't belong to this group's log. It comes from another group, or this group
    /// was restored or lost its most recent commands.
    #[error(
        "this position belongs to a different log (for example, the group has since been \
         restored); read the current state, and follow the feed from there"
    )]
    OtherHistory,
    /// This application can't decode the next command the way the group did, for example because a
    /// newer release wrote the command.
    #[error("{reason}")]
    Unreadable {
        /// What went wrong, and how to fix it.
        reason: String,
    },
    /// The local replica stopped, or a node rejected this remote client.
    #[error("{0}")]
    Ended(ReadError),
    /// No node could serve the feed before the timeout. Poll the stream again to retry.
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

/// A [`Stream`] of a group's changes. It yields each change once, in order, along with its
/// position.
///
/// When the stream has caught up, it waits for new changes. It only reads the log while you poll
/// it. For an example, see the [module documentation](crate::feed).
///
/// Under load, changes arrive in batches, so a change can be delayed by up to 10 ms.
///
/// A feed that you open on a node's handle only reads from that node. If the node loses contact
/// with the rest of the group, the feed waits without returning an error. In the same situation, a
/// client's feed switches to another node. If the group has been deleted, a client's feed keeps
/// returning [`FeedError::Unavailable`].
#[must_use = "a stream does nothing until it is polled"]
pub struct Changes<C> {
    position: Position,
    format: Format,
    source: Box<dyn FnMut(Position) -> PageFuture + Send>,
    phase: Phase,
    command: std::marker::PhantomData<fn() -> C>,
}

enum Phase {
    Idle,
    Waiting(PageFuture),
    Reading(Box<Page>),
    Ended,
}

impl<C: Serialize + DeserializeOwned> Changes<C> {
    pub(crate) fn new(
        position: Position,
        format: Format,
        source: impl FnMut(Position) -> PageFuture + Send + 'static,
    ) -> Self {
        let (source, command) = (Box::new(source), std::marker::PhantomData);
        Self { position, format, source, phase: Phase::Idle, command }
    }

    /// Waits for the next change. Returns `None` after an error has ended the stream.
    ///
    /// This method is cancel safe: dropping the future doesn't lose a change.
    pub async fn next(&mut self) -> Option<Result<(Position, Change<C>), FeedError>> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the position to resume from if you want to continue this stream later.
    ///
    /// This can be later than the position of the last change, because the stream also advances
    /// past log entries that don't change the state.
    pub const fn position(&self) -> Position {
        self.position
    }

    /// Like [`next`](Self::next), but also returns each command's [`Context`](crate::Context), and
    /// the steps without a change, in which the group gets its initial state or only time passes.
    /// You need these to keep a copy of the state.
    pub async fn next_step(&mut self) -> Option<Result<Step<C>, FeedError>> {
        poll_fn(|waker| {
            self.poll_with(waker, |position, change, page| {
                let (context, initial_state) = (page.context().clone(), page.initial_state());
                Some(Step { position, change, context, initial_state })
            })
        })
        .await
    }

    /// Polls for the next step that `pick` wants. Most errors end the stream.
    fn poll_with<T>(
        &mut self,
        waker: &mut task::Context<'_>,
        pick: impl Fn(Position, Option<Change<C>>, &Page) -> Option<T>,
    ) -> Poll<Option<Result<T, FeedError>>> {
        if matches!(self.phase, Phase::Ended) {
            return Poll::Ready(None);
        }
        let item = ready!(self.poll_pages(waker, pick));
        match &item {
            Ok(_) => {}
            Err(FeedError::Unavailable(_)) => self.phase = Phase::Idle,
            Err(_) => self.phase = Phase::Ended,
        }
        Poll::Ready(Some(item))
    }

    fn poll_pages<T>(
        &mut self,
        waker: &mut task::Context<'_>,
        pick: impl Fn(Position, Option<Change<C>>, &Page) -> Option<T>,
    ) -> Poll<Result<T, FeedError>> {
        let unreadable = |reason: String| FeedError::Unreadable { reason };
        let malformed = |error| {
            unreadable(format!("{error}; a node may be running a newer version of the library"))
        };
        loop {
            match &mut self.phase {
                Phase::Idle | Phase::Ended => {
                    self.phase = Phase::Waiting((self.source)(self.position.last_whole_entry()));
                }
                Phase::Waiting(page) => {
                    let mut page =
                        Page::new(ready!(page.as_mut().poll(waker))?).map_err(malformed)?;
                    if !page.skip_to(self.position).map_err(malformed)? {
                        return Poll::Ready(Err(FeedError::OtherHistory));
                    }
                    self.phase = Phase::Reading(Box::new(page));
                }
                Phase::Reading(page) => {
                    let Some((position, record)) = page.next().map_err(malformed)? else {
                        (self.position, self.phase) = (Position::after(page.last), Phase::Idle);
                        continue;
                    };
                    let change = match record {
                        Record::Time | Record::InitialState(_) => None,
                        Record::Split { new, at, start } => Some(Change::Split { new, at, start }),
                        Record::Command(range) => {
                            let command = self.format.read_command(position.0.id, page.get(range));
                            let command = command.map_err(|it| unreadable(it.reason().into()))?;
                            Some(Change::Command(command))
                        }
                    };
                    self.position = position;
                    if let Some(item) = pick(position, change, page) {
                        return Poll::Ready(Ok(item));
                    }
                }
            }
        }
    }
}

impl<C: Serialize + DeserializeOwned> Stream for Changes<C> {
    type Item = Result<(Position, Change<C>), FeedError>;

    fn poll_next(
        mut self: Pin<&mut Self>,
        waker: &mut task::Context<'_>,
    ) -> Poll<Option<Self::Item>> {
        self.poll_with(waker, |position, change, _| Some((position, change?)))
    }
}

impl<C> fmt::Debug for Changes<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").field("position", &self.position).finish_non_exhaustive()
    }
}
