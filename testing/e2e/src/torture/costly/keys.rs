//! The keys of the store, in three sizes, and the client that writes the missing ones.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raft_api::bytes::Bytes;
use raft_api::etcdserverpb as pb;
use raft_api::etcdserverpb::request_op::Request;
use raft_api::tonic::Status;

use super::{MEMBERS, Run, database_bytes, quota_bytes, unsigned};
use crate::Client;
use crate::disk::Random;
use crate::torture::stage::pass;

/// The start and the end of all keys but those of the bystanders.
pub(super) const ALL: [&str; 2] = ["k/", "k0"];

/// The default of `--max-txn-ops`.
pub(super) const OPS_MAX: usize = 128;

/// The largest value, and the most that a request carries.
const LARGE_BYTES: usize = 1_000_000;

/// What a key counts in the size of the store beside its value.
const KEY_BYTES: usize = 110;

/// The parts of a span, each of which is counted and written again as a whole.
const PARTS: usize = 16;

pub(super) struct Keys {
    pub(super) small: Span,
    pub(super) medium: Span,
    pub(super) large: Span,
    /// Values are slices of this, so that they cost the clients nothing and do not compress.
    noise: Bytes,
}

/// Adjacent keys whose values have one size.
#[derive(Clone)]
pub(super) struct Span {
    pub(super) value_bytes: usize,
    pub(super) numbers: Range<usize>,
}

impl Keys {
    pub(super) fn new(store_bytes: usize) -> Self {
        let span = |(percent, value_bytes): (usize, usize)| {
            let count = (store_bytes / 100 * percent).div_ceil(value_bytes + KEY_BYTES);
            Span { value_bytes, numbers: 0..count }
        };
        let [small, medium, large] = [(13, 100), (67, 16_000), (20, LARGE_BYTES)].map(span);
        let mut random = Random::new(0);
        let noise = (0..LARGE_BYTES).flat_map(|_| random.next().to_le_bytes()).collect();
        Self { small, medium, large, noise }
    }

    pub(super) const fn spans(&self) -> [&Span; 3] {
        [&self.large, &self.medium, &self.small]
    }

    pub(super) fn put(&self, span: &Span, number: usize) -> pb::PutRequest {
        let start = Random::new(number as u64).below(self.noise.len() - span.value_bytes);
        let value = self.noise.slice(start..start + span.value_bytes);
        pb::PutRequest { key: span.key(number), value, ..Default::default() }
    }

    /// Writes the keys of a span with a few transactions at a time.
    pub(super) async fn write(&self, client: &Client, span: &Span) -> Result<(), Status> {
        let write = |batch: Span| {
            client.txn(txn(batch.numbers.map(|it| Request::RequestPut(self.put(span, it)))))
        };
        let writes = stream::iter(span.chunks(span.batch_len())).map(write);
        writes.buffer_unordered(8).map_ok(drop).try_collect().await
    }
}

impl Span {
    pub(super) fn key(&self, number: usize) -> Bytes {
        format!("k/{}/{number:08}", self.value_bytes).into()
    }

    pub(super) fn range(&self) -> pb::RangeRequest {
        let [key, range_end] = [self.numbers.start, self.numbers.end].map(|it| self.key(it));
        pb::RangeRequest { key, range_end, ..Default::default() }
    }

    /// The number of puts that fit into one request.
    pub(super) fn batch_len(&self) -> usize {
        (LARGE_BYTES / self.value_bytes).min(OPS_MAX)
    }

    pub(super) fn chunks(&self, len: usize) -> impl Iterator<Item = Self> {
        let chunk = move |at| Self { numbers: at..self.numbers.end.min(at + len), ..*self };
        self.numbers.clone().step_by(len).map(chunk)
    }

    /// This many keys at a random place: at least one, and at most all.
    pub(super) fn some(&self, len: usize, random: &mut Random) -> Self {
        let len = len.clamp(1, self.numbers.len());
        let start = self.numbers.start + random.below(self.numbers.len() - len + 1);
        Self { numbers: start..start + len, ..*self }
    }

    async fn count(&self, client: &Client) -> Result<usize, Status> {
        let request = pb::RangeRequest { count_only: true, ..self.range() };
        Ok(unsigned(client.range(request).await?.count))
    }
}

pub(super) fn txn(steps: impl IntoIterator<Item = Request>) -> pb::TxnRequest {
    let success = steps.into_iter().map(|step| pb::RequestOp { request: Some(step) }).collect();
    pb::TxnRequest { success, ..Default::default() }
}

/// Keeps the store near its size, and records that size, until the future is dropped.
pub(super) async fn keep_stocked(run: &Run) {
    let roots: Vec<Client> = (0..MEMBERS).map(|member| run.root(member)).collect();
    let measuring = async {
        for root in roots.iter().cycle() {
            _ = measure(run, root).await;
            pass(Duration::from_millis(500)).await;
        }
    };
    let restocking = async {
        for root in roots.iter().cycle() {
            let restocked = restock(run, root).await;
            run.is_stocked.store(matches!(restocked, Ok(0)), Ordering::Relaxed);
            if restocked.is_err_and(|error| is_full(&error)) {
                _ = run.compact(root).await;
            }
            pass(Duration::from_millis(500)).await;
        }
    };
    tokio::join!(measuring, restocking);
}

/// Records the size of the present keys, and compacts a store that would refuse most writes.
async fn measure(run: &Run, root: &Client) -> Result<(), Status> {
    let mut bytes = 0;
    for span in run.keys.spans() {
        bytes += span.count(root).await? * (span.value_bytes + KEY_BYTES);
    }
    run.report().key_bytes.push(bytes);
    if database_bytes(root).await? > quota_bytes(run.plan.store_bytes) / 10 * 9 {
        run.compact(root).await?;
    }
    Ok(())
}

/// Writes the parts in which keys are missing, and returns their number.
async fn restock(run: &Run, root: &Client) -> Result<usize, Status> {
    let mut written = 0;
    for span in run.keys.spans() {
        if span.count(root).await? == span.numbers.len() {
            continue;
        }
        for part in span.chunks(span.numbers.len().div_ceil(PARTS)) {
            if part.count(root).await? < part.numbers.len() {
                run.keys.write(root, &part).await?;
                written += 1;
            }
        }
    }
    Ok(written)
}

pub(super) fn is_full(error: &Status) -> bool {
    error.message().contains("database space exceeded")
}
