//! Reads records on a second thread, because that takes about as long as adding them to the store.

use std::sync::mpsc::sync_channel;
use std::thread;

/// Records pass between the threads in batches of about this size, to save wake-ups.
const BATCH_BYTES: usize = 256 << 10;

/// The number of batches that may wait, which limits the memory.
const BATCHES_MAX: usize = 8;

/// Passes all records to `take`, in their order. Like `try_for_each`, it ends with the first error
/// of either side. `bytes` gives the memory that a record holds outside of itself.
pub(super) fn for_each_prefetched<T: Send, E: Send>(
    records: impl Iterator<Item = Result<T, E>> + Send,
    bytes: fn(&T) -> usize,
    mut take: impl FnMut(T) -> Result<(), E>,
) -> Result<(), E> {
    // The scope passes on a panic of the reader, so missing records cannot pass for the end.
    thread::scope(|scope| {
        let (sender, batches) = sync_channel(BATCHES_MAX);
        scope.spawn(move || {
            let (mut batch, mut filled) = (Vec::new(), 0);
            for record in records {
                let size = record.as_ref().ok().map(bytes);
                batch.push(record);
                let Some(size) = size else { break };
                filled += size_of::<T>() + size;
                if filled >= BATCH_BYTES {
                    let next = Vec::with_capacity(batch.len());
                    // Sending fails once `take` has failed, whose error the caller gets.
                    sender.send(std::mem::replace(&mut batch, next)).ok()?;
                    filled = 0;
                }
            }
            sender.send(batch).ok()
        });
        batches.into_iter().flatten().try_for_each(|record| take(record?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the records that were taken, and the result. A batch has four records.
    fn run(
        records: impl Iterator<Item = Result<u32, &'static str>> + Send,
        refused: u32,
    ) -> (Vec<u32>, Result<(), &'static str>) {
        let mut taken = Vec::new();
        let take = |record| (record != refused).then(|| taken.push(record)).ok_or("refused");
        let result = for_each_prefetched(records, |_| BATCH_BYTES / 4, take);
        (taken, result)
    }

    #[test]
    fn every_record_is_taken_in_order_wherever_the_last_batch_ends() {
        for count in [0, 1, 4, 5, 1000] {
            assert_eq!(run((0..count).map(Ok), count), ((0..count).collect(), Ok(())));
        }
    }

    #[test]
    fn the_earlier_error_of_the_two_sides_is_returned() {
        let damaged = || (0..).map(|at| if at == 6 { Err("damaged") } else { Ok(at) });
        assert_eq!(run(damaged(), 7), ((0..6).collect(), Err("damaged")));
        assert_eq!(run(damaged(), 5), ((0..5).collect(), Err("refused")));
    }

    #[test]
    fn a_refused_record_stops_the_reader() {
        assert_eq!(run(std::iter::repeat(Ok(1)), 1), (Vec::new(), Err("refused")));
    }

    #[test]
    #[should_panic(expected = "a scoped thread panicked")]
    fn a_panic_of_the_reader_is_not_taken_for_the_end() {
        _ = run((0..9).inspect(|at| assert!(*at < 6)).map(Ok), 9);
    }
}
