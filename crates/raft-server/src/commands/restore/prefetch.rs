//! Reads records on a second thread, because that takes about as long as adding them to the store.

use std::sync::mpsc::sync_channel;
use std::thread;

use bytes::Bytes;

/// Records pass between the threads in batches of about this size, to save wake-ups.
const BATCH_BYTES: usize = 256 << 10;

/// The number of batches that may wait, which limits the memory.
const BATCHES_MAX: usize = 8;

/// Records with the lengths of their keys and values, which follow each other in `bytes`. They are
/// copied, because two threads that count references to one page slow each other down.
struct Batch<T> {
    records: Vec<(T, usize, usize)>,
    bytes: Vec<u8>,
}

/// Passes all records to `take`, in their order, each with its key and its value. Like
/// `try_for_each`, it ends with the first error of either side.
pub(super) fn for_each_prefetched<T: Send, E: Send>(
    mut records: impl Iterator<Item = Result<(T, Bytes, Bytes), E>> + Send,
    mut take: impl FnMut(T, &[u8], &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    // The scope passes on a panic of the reader, so missing records cannot pass for the end.
    thread::scope(|scope| {
        let (sender, batches) = sync_channel(BATCHES_MAX);
        scope.spawn(move || {
            loop {
                let (batch, has_more) = read_batch(&mut records);
                let is_last = !matches!(has_more, Ok(true));
                // Sending fails once `take` has failed, whose error the caller gets.
                if sender.send((batch, has_more)).is_err() || is_last {
                    return;
                }
            }
        });
        for (Batch { records, bytes }, has_more) in batches {
            let mut rest = &bytes[..];
            for (record, key_len, value_len) in records {
                let (key, after) = rest.split_at(key_len);
                let (value, after) = after.split_at(value_len);
                take(record, key, value)?;
                rest = after;
            }
            has_more?;
        }
        Ok(())
    })
}

/// Returns the next records, and whether more may follow, or the error that ended them.
fn read_batch<T, E>(
    records: impl Iterator<Item = Result<(T, Bytes, Bytes), E>>,
) -> (Batch<T>, Result<bool, E>) {
    let mut batch = Batch { records: Vec::new(), bytes: Vec::with_capacity(2 * BATCH_BYTES) };
    for record in records {
        let (record, key, value) = match record {
            Ok(record) => record,
            Err(error) => return (batch, Err(error)),
        };
        batch.records.push((record, key.len(), value.len()));
        batch.bytes.extend_from_slice(&key);
        batch.bytes.extend_from_slice(&value);
        if batch.bytes.len() + size_of_val(&batch.records[..]) >= BATCH_BYTES {
            return (batch, Ok(true));
        }
    }
    (batch, Ok(false))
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
        let key_of = |record: u32| Bytes::from(record.to_string());
        let value_of = |record: u32| Bytes::from(vec![record.to_le_bytes()[0]; BATCH_BYTES / 4]);
        let take = |record, key: &[u8], value: &[u8]| {
            assert!(key == key_of(record) && value == value_of(record), "record {record}");
            (record != refused).then(|| taken.push(record)).ok_or("refused")
        };
        let records = records.map(|record| record.map(|it| (it, key_of(it), value_of(it))));
        let result = for_each_prefetched(records, take);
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
