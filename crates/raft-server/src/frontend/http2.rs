//! One connection of a client that speaks HTTP/2, with all its requests, in one task.
//!
//! * Frames that arrive together are processed together, and the answers are written together. A
//!   task for each call would cost more than the call.
//! * A client is not read from while much waits to be sent to it. So whatever it asks, pings or
//!   sets, the memory that it costs is bounded.
//! * Answers that have data take turns, a frame each: a small one does not wait for a large one.
//!   Connections of one thread take turns, too.
//! * Requests that stall, and answers that are not read, are cancelled after a time limit.
//!
//! The protocol itself is in `raft-http2`. Read next: `http2/stream.rs`, one request and its
//! answer.

mod messages;
mod ready_set;
mod request_body;
mod response_body;
mod stream;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use raft_http2::{Connection, ErrorCode, Event, Limits};
use tokio::io::{AsyncRead as _, AsyncWrite as _, ReadBuf};
use tokio::task::yield_now;
use tokio::time::{Instant, Sleep, sleep};

use self::ready_set::ReadySet;
use self::stream::{Progress, Stream};
use crate::config::ClientConfig;
use crate::frontend::connection_info::Client;
use crate::frontend::metered_io::MeteredStream;
use crate::frontend::router::Router;

/// A connection, which is served by being polled. It is over when the client left, when it had to
/// be given up, or when all is answered after [`Self::leave`].
pub(crate) struct Http2 {
    stream: MeteredStream,
    connection: Connection,
    router: Arc<Router>,
    client: Client,
    config: ClientConfig,
    streams: BTreeMap<u32, Stream>,
    ready: Arc<ReadySet>,
    /// Streams that can make progress, in the order of their turns.
    due: VecDeque<u32>,
    /// Streams that wait for room in the send window, in the same order. They are tried again when
    /// there may be some.
    blocked: VecDeque<u32>,
    has_room: bool,
    /// The start of a frame.
    rest: Vec<u8>,
    /// What the client did wrong. It is told, and nothing else happens.
    fault: Option<ErrorCode>,
    is_unflushed: bool,
    review: Review,
}

/// What is looked at now and then, so that nothing needs a clock of its own.
struct Review {
    timer: Pin<Box<Sleep>>,
    /// Whether it comes soon, because something is under way.
    is_soon: bool,
    /// Whether anything came since the last one.
    is_heard: bool,
    heard_at: Instant,
    /// When the client was asked whether it is there.
    asked_at: Option<Instant>,
    /// How often there was too much to listen since something could be sent.
    full: u32,
}

thread_local! {
    /// Buffers for whichever connection is served by this thread: idle ones have none.
    static INPUT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
    static OUTPUT: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Http2 {
    pub(crate) fn new(
        stream: MeteredStream,
        client: Client,
        router: Arc<Router>,
        config: ClientConfig,
    ) -> Self {
        let limits = Limits { streams_max: config.streams_max, ..Limits::default() };
        let review = Review {
            timer: Box::pin(sleep(Duration::ZERO)),
            is_soon: false,
            is_heard: true,
            heard_at: Instant::now(),
            asked_at: None,
            full: 0,
        };
        Self {
            stream,
            connection: Connection::new(limits),
            router,
            client,
            config,
            streams: BTreeMap::new(),
            ready: Arc::default(),
            due: VecDeque::new(),
            blocked: VecDeque::new(),
            has_room: false,
            rest: Vec::new(),
            fault: None,
            is_unflushed: false,
            review,
        }
    }

    /// Tells the client to go elsewhere, and ends when all that it asked is answered.
    pub(crate) fn leave(mut self: Pin<&mut Self>) {
        self.connection.go_away();
    }

    fn serve(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut written = 0;
        for _ in 0..ROUNDS {
            let was_listening = self.is_listening();
            let is_heard = match self.hear(context)? {
                Poll::Ready(0) => return Poll::Ready(self.left()),
                Poll::Ready(_) => true,
                Poll::Pending => false,
            };
            loop {
                self.drive();
                if self.connection.output().is_empty() {
                    break;
                }
                let Poll::Ready(bytes) = self.speak(context)? else { break };
                written += bytes;
                if written >= WRITTEN_BYTES_MAX {
                    return yield_thread(context);
                }
            }
            let is_all_said =
                self.connection.output().is_empty() && self.flush(context)?.is_ready();
            if is_all_said && (self.connection.is_over() || self.fault.is_some()) {
                ready!(Pin::new(&mut self.stream).poll_shutdown(context))?;
                let fault = self.fault.map(|code| io::Error::other(format!("{code:?}")));
                return Poll::Ready(fault.map_or(Ok(()), Err));
            }
            // What was not listened to for want of room may have some now.
            if !is_heard && (was_listening || !self.is_listening()) {
                return Poll::Pending;
            }
        }
        yield_thread(context)
    }

    /// The error for a connection that the client closed.
    fn left(&self) -> io::Result<()> {
        let is_all_answered = self.streams.is_empty();
        if is_all_answered { Ok(()) } else { Err(io::ErrorKind::UnexpectedEof.into()) }
    }

    /// Sends what TLS may have kept.
    fn flush(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_unflushed {
            ready!(Pin::new(&mut self.stream).poll_flush(context))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn is_listening(&mut self) -> bool {
        self.fault.is_none() && self.connection.output().len() < OUTPUT_BYTES_MAX
    }

    /// Reads once, and understands what came. Gives how many bytes that were.
    fn hear(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if !self.is_listening() {
            return Poll::Pending;
        }
        let mut input = INPUT.take();
        input.resize(INPUT_BYTES, 0);
        let mut buffer = ReadBuf::new(&mut input);
        let read = Pin::new(&mut self.stream).poll_read(context, &mut buffer);
        let came = buffer.filled().len();
        if came > 0 {
            self.understand(&input[..came]);
        }
        INPUT.set(input);
        read.map_ok(|()| came)
    }

    fn understand(&mut self, came: &[u8]) {
        self.review.is_heard = true;
        let mut joined = std::mem::take(&mut self.rest);
        let mut input = came;
        if !joined.is_empty() {
            joined.extend_from_slice(came);
            input = &joined;
        }
        loop {
            match self.connection.next(&mut input) {
                Ok(Some(event)) => self.happen(event),
                Ok(None) => break,
                Err(code) => {
                    self.fault = Some(code);
                    self.streams.clear();
                    return;
                }
            }
        }
        self.rest = input.to_vec();
    }

    fn happen(&mut self, event: Event<'_>) {
        let sides = (&self.router, &self.client);
        match event {
            Event::Request { stream, head, is_complete } => {
                self.client.permit.mark_active();
                let waker = self.ready.waker(stream);
                let mut stream_state = Stream::begin(head, waker, sides);
                if is_complete || !stream_state.waits_for_body(&self.router) {
                    stream_state.answer(sides, is_complete);
                    self.due.push_back(stream);
                }
                self.streams.insert(stream, stream_state);
            }
            Event::Data { stream, data, is_complete } => {
                // One that was answered before it came does not matter any more.
                let Some(stream_state) = self.streams.get_mut(&stream) else { return };
                if stream_state.take(data, is_complete, sides) {
                    stream_state.answer(sides, true);
                    self.due.push_back(stream);
                }
            }
            Event::Reset { stream } => {
                let left = self.streams.remove(&stream);
                if left.is_some_and(|stream_state| stream_state.is_blocked) {
                    self.blocked.retain(|blocked| *blocked != stream);
                }
            }
            Event::Room => self.has_room = true,
        }
    }

    /// Advances all streams that can make progress.
    fn drive(&mut self) {
        self.ready.take(&mut self.due);
        if std::mem::take(&mut self.has_room) {
            for stream in self.blocked.drain(..) {
                if let Some(stream_state) = self.streams.get_mut(&stream) {
                    stream_state.is_blocked = false;
                    self.due.push_back(stream);
                }
            }
        }
        while let Some(stream) = self.due.pop_front() {
            let Some(stream_state) = self.streams.get_mut(&stream) else { continue };
            match stream_state.advance(stream, &mut self.connection) {
                Progress::Waits => {}
                Progress::HadTurn => self.due.push_back(stream),
                // A bell may ring for one that waits for room already: it keeps its place.
                Progress::Blocked => {
                    if !std::mem::replace(&mut stream_state.is_blocked, true) {
                        self.blocked.push_back(stream);
                    }
                }
                Progress::Done => _ = self.streams.remove(&stream),
            }
        }
    }

    /// Sends what can be sent at once. Gives how many bytes that were.
    fn speak(&mut self, context: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let output = self.connection.output();
        // Answers may have waited for this.
        self.has_room |= output.len() >= DATA_BYTES_MAX;
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, output))?;
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        output.drain(..written);
        self.review.full = 0;
        self.is_unflushed = true;
        Poll::Ready(Ok(written))
    }

    /// Cancels streams that are late, if a check is due. Returns whether there may be something to
    /// send.
    fn look(&mut self, context: &mut Context<'_>) -> io::Result<bool> {
        let is_busy = !self.streams.is_empty() || !self.connection.output().is_empty();
        if is_busy && !self.review.is_soon {
            self.review.come_at(Instant::now() + REVIEW_TIME, is_busy);
        }
        if self.review.timer.as_mut().poll(context).is_pending() {
            return Ok(false);
        }
        for (stream, stream_state) in &mut self.streams {
            let sides = (&self.router, &self.client);
            if stream_state.is_late(sides) {
                stream_state.answer(sides, true);
                self.due.push_back(*stream);
            } else if stream_state.is_untaken() {
                return Err(io::ErrorKind::TimedOut.into());
            }
        }
        // Data waits elsewhere, so this is hundreds of refusals: a client that keeps sending
        // requests and reads no answers is disconnected.
        self.review.full += u32::from(self.connection.output().len() >= OUTPUT_BYTES_MAX);
        if self.review.full > 1 {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let now = Instant::now();
        let next = self.review.keep_alive(now, &self.config, &mut self.connection)?;
        let next = if is_busy { next.min(now + REVIEW_TIME) } else { next };
        self.review.come_at(next, is_busy);
        Ok(true)
    }
}

impl Future for Http2 {
    type Output = io::Result<()>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.ready.register(context.waker());
        if self.connection.output().is_empty() {
            *self.connection.output() = OUTPUT.take();
        }
        let served = loop {
            let served = self.serve(context);
            if served.is_ready() || !self.look(context)? {
                break served;
            }
        };
        if self.connection.output().is_empty() {
            OUTPUT.set(std::mem::take(self.connection.output()));
        }
        served
    }
}

impl Review {
    fn come_at(&mut self, next: Instant, is_soon: bool) {
        self.timer.as_mut().reset(next);
        self.is_soon = is_soon;
    }

    /// Asks a client that is silent whether it is there, and gives it up if it does not answer.
    /// Gives when to look again.
    fn keep_alive(
        &mut self,
        now: Instant,
        config: &ClientConfig,
        connection: &mut Connection,
    ) -> io::Result<Instant> {
        if std::mem::take(&mut self.is_heard) {
            (self.heard_at, self.asked_at) = (now, None);
        }
        let Some(interval) = config.keepalive_interval else { return Ok(now + FOREVER) };
        if now < self.heard_at + interval {
            return Ok(self.heard_at + interval);
        }
        let asked_at = *self.asked_at.get_or_insert_with(|| {
            connection.ping();
            now
        });
        let until = asked_at + config.keepalive_timeout;
        if now < until { Ok(until) } else { Err(io::ErrorKind::TimedOut.into()) }
    }
}

/// Polls the task again after the other connections of this thread. A task that only woke itself
/// would run 61 times before tokio looks at their sockets.
fn yield_thread<T>(context: &mut Context<'_>) -> Poll<T> {
    _ = pin!(yield_now()).poll(context);
    Poll::Pending
}

/// What a connection writes before others have their turn: some hundred microseconds of encoding.
const WRITTEN_BYTES_MAX: usize = 64 << 10;

/// Reads in which a connection may find something, before others have their turn.
const ROUNDS: usize = 4;

/// Read at once, of what came.
const INPUT_BYTES: usize = 64 << 10;

/// What one answer sends before others have their turn: a frame of the usual size.
const TURN_BYTES: usize = 16 << 10;

/// While so much waits to be sent, data of answers waits where it is.
const DATA_BYTES_MAX: usize = 32 << 10;

/// While so much waits to be sent, the client is not listened to.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

/// Time from one look at what is under way to the next.
const REVIEW_TIME: Duration = Duration::from_secs(10);

/// Looks after which so much time has passed.
const fn looks_in(time: Duration) -> u64 {
    time.as_secs() / REVIEW_TIME.as_secs()
}

/// No further check is needed.
const FOREVER: Duration = Duration::from_hours(24 * 365);

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn a_connection_that_yields_lets_a_request_on_another_one_be_read() {
        let (mut client, server) = UnixStream::pair().unwrap();
        server.set_nonblocking(true).unwrap();
        let server = tokio::net::UnixStream::from_std(server).unwrap();
        let other = tokio::spawn(async move { server.readable().await });
        client.write_all(b"request").unwrap();
        let mut turns = 0;
        let busy = poll_fn(move |context| {
            turns += 1;
            if other.is_finished() { Poll::Ready(turns) } else { yield_thread(context) }
        });
        let turns = tokio::spawn(busy).await.unwrap();
        assert!(turns <= 3, "the request waited for {turns} turns");
    }
}
