//! One connection with many calls under way.
//!
//! Calls wait here for room in the window that the server grants; they are sent together when the
//! connection has been read, and their answers come in any order.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::sleep_until;

use super::Tally;
use super::request::{Request, Template, random_key};
use crate::clock::now;
use crate::wire::{
    DATA, END_STREAM, GO_AWAY, HEAD_BYTES, HEADERS, PING, RST_STREAM, SETTINGS, WINDOW_UPDATE,
    frame, greeting, status,
};

pub(super) struct Line {
    stream: TcpStream,
    input: Vec<u8>,
    /// How much of the input was read and not understood yet.
    filled: usize,
    output: Vec<u8>,
    /// Calls under way, in the order of their streams; the next one is `next_stream`.
    calls: VecDeque<Call>,
    next_stream: u32,
    /// Calls to be sent: since when, and with which key.
    waiting: VecDeque<(Instant, u32)>,
    /// Bytes of data that the server takes now.
    window: i64,
    /// Bytes of data that came since the server was granted more.
    taken: u32,
    random: u64,
}

struct Call {
    due: Instant,
    has_message: bool,
    is_answered: bool,
}

/// What one connection does for a load.
pub(super) struct Share {
    /// Clients that call again as soon as they are answered.
    pub(super) clients: usize,
    pub(super) begins: Instant,
    /// When they do so for the last time.
    pub(super) ends: Instant,
    /// Calls that are due whatever happens, with their keys.
    pub(super) due: UnboundedReceiver<(Instant, u32)>,
    /// What is answered later does not count as done in time.
    pub(super) over: Instant,
}

/// At most so many calls under way. Servers refuse some when there are thousands; a call that waits
/// here has its time counted.
const CALLS_MAX: usize = 256;

/// Four times the default maximum frame size.
const INPUT_BYTES: usize = 1 << 16;

/// The initial window of RFC 9113.
const WINDOW_BYTES: i64 = 65_535;

/// What this client grants, and after how much of it is used it does so again.
const ROOM_BYTES: u32 = 1 << 30;

impl Line {
    pub(super) async fn connect(server: SocketAddr, seed: u64) -> io::Result<Self> {
        let mut stream = TcpStream::connect(server).await?;
        stream.set_nodelay(true)?;
        let room = frame(WINDOW_UPDATE, 0, 0, &ROOM_BYTES.to_be_bytes());
        stream.write_all(&[greeting(), room].concat()).await?;
        Ok(Self {
            stream,
            input: vec![0; INPUT_BYTES],
            filled: 0,
            output: Vec::new(),
            calls: VecDeque::new(),
            next_stream: 1,
            waiting: VecDeque::new(),
            window: WINDOW_BYTES,
            taken: 0,
            random: seed,
        })
    }

    /// Makes all calls of a load and waits for their answers.
    pub(super) async fn run(
        &mut self,
        request: Request,
        mut share: Share,
        tally: &Mutex<Tally>,
    ) -> io::Result<()> {
        let template = request.template();
        sleep_until(share.begins.into()).await;
        self.ask(share.clients, now());
        let mut is_all_due = false;
        loop {
            self.send(&template);
            if !self.output.is_empty() {
                self.stream.write_all(&self.output).await?;
                self.output.clear();
            }
            if is_all_due && self.calls.is_empty() && self.waiting.is_empty() {
                return Ok(());
            }
            tokio::select! {
                biased;
                read = self.stream.read(&mut self.input[self.filled..]) => match read? {
                    0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                    more => self.filled += more,
                },
                due = share.due.recv(), if !is_all_due => {
                    is_all_due = due.is_none();
                    self.waiting.extend(due);
                    while let Ok(due) = share.due.try_recv() {
                        self.waiting.push_back(due);
                    }
                    continue;
                }
            }
            let now = now();
            let answered = self.understand(now, share.over, tally)?;
            if now < share.ends {
                self.ask(answered, now);
            }
        }
    }

    /// So many clients call again.
    fn ask(&mut self, clients: usize, now: Instant) {
        for _ in 0..clients {
            self.waiting.push_back((now, random_key(&mut self.random)));
        }
    }

    /// Writes the calls that there is room for.
    fn send(&mut self, template: &Template) {
        while self.window >= template.data_bytes() && self.calls.len() < CALLS_MAX {
            let Some((due, key)) = self.waiting.pop_front() else { return };
            template.write(&mut self.output, self.next_stream, key);
            self.window -= template.data_bytes();
            self.next_stream += 2;
            self.calls.push_back(Call { due, has_message: false, is_answered: false });
        }
    }

    /// Takes all frames that are complete; gives the number of calls that were answered.
    fn understand(
        &mut self,
        now: Instant,
        over: Instant,
        tally: &Mutex<Tally>,
    ) -> io::Result<usize> {
        let mut tally = tally.lock().unwrap_or_else(PoisonError::into_inner);
        let (mut at, mut answered) = (0, 0);
        let input = std::mem::take(&mut self.input);
        while let Some((head, rest)) = input[at..self.filled].split_first_chunk::<HEAD_BYTES>() {
            let [a, b, c, kind, flags, stream @ ..] = *head;
            let len = u32::from_be_bytes([0, a, b, c]) as usize;
            let Some(payload) = rest.get(..len) else { break };
            at += HEAD_BYTES + len;
            let stream = u32::from_be_bytes(stream);
            match kind {
                DATA => self.take_data(stream, payload.len()),
                HEADERS if flags & END_STREAM != 0 => {
                    let is_in_time = now < over;
                    let ended = self.end(stream, status(payload), (now, is_in_time), &mut tally);
                    answered += usize::from(ended);
                }
                RST_STREAM => {
                    let ended = self.end(stream, RESET, (now, false), &mut tally);
                    answered += usize::from(ended);
                }
                SETTINGS | PING if flags & END_STREAM == 0 => {
                    let payload = if kind == PING { payload } else { &[] };
                    self.output.extend(frame(kind, END_STREAM, 0, payload));
                }
                WINDOW_UPDATE if stream == 0 => {
                    let more = payload.first_chunk().map_or(0, |more| u32::from_be_bytes(*more));
                    self.window += i64::from(more);
                }
                GO_AWAY => return Err(io::Error::other("the server sent this client away")),
                _ => {}
            }
        }
        self.input = input;
        self.input.copy_within(at..self.filled, 0);
        self.filled -= at;
        Ok(answered)
    }

    /// Data of an answer; the window is extended in time.
    fn take_data(&mut self, stream: u32, len: usize) {
        self.taken += u32::try_from(len).expect("frames are small");
        if self.taken > ROOM_BYTES / 2 {
            self.output.extend(frame(WINDOW_UPDATE, 0, 0, &self.taken.to_be_bytes()));
            self.taken = 0;
        }
        if let Some(call) = self.call(stream) {
            call.has_message |= len > 0;
        }
    }

    /// A call that is under way.
    fn call(&mut self, stream: u32) -> Option<&mut Call> {
        let behind = self.next_stream.checked_sub(stream)? as usize / 2;
        let place = self.calls.len().checked_sub(behind)?;
        self.calls.get_mut(place)
    }

    /// Ends a call; returns false if it was over before. One with a message is a success, if it has
    /// no other status.
    fn end(
        &mut self,
        stream: u32,
        status: u32,
        (now, is_in_time): (Instant, bool),
        tally: &mut Tally,
    ) -> bool {
        let under_way = self.call(stream).filter(|call| !call.is_answered);
        let Some(call) = under_way else { return false };
        call.is_answered = true;
        if call.has_message && status == 0 {
            tally.answered += u64::from(is_in_time);
            tally.succeed(call.due, now);
        } else {
            tally.failed += 1;
            tally.last_failure = status;
        }
        while self.calls.front().is_some_and(|call| call.is_answered) {
            self.calls.pop_front();
        }
        true
    }
}

/// No status of gRPC: the server gave a call up.
const RESET: u32 = 998;
