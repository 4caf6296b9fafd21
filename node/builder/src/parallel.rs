//! Work on many files, spread over the node's CPUs.

use std::io;
use std::num::NonZero;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum number of threads for one list. More would only wait for the locks of the file system.
const THREADS_MAX: usize = 8;
/// Number of items that a thread takes at a time. Neighbors are in the same directory, which has one lock.
const BATCH_SIZE: usize = 64;

/// Applies a function to all items, and returns the results in their order. The first error stops all threads. Blocks.
pub(crate) fn map<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> io::Result<R> + Sync) -> io::Result<Vec<R>> {
    let batches: Vec<&[T]> = items.chunks(BATCH_SIZE).collect();
    if batches.len() <= 1 {
        return items.iter().map(work).collect();
    }

    let next = AtomicUsize::new(0);
    let run = || {
        let mut done = Vec::new();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(batch) = batches.get(index) else { return done };
            let results: io::Result<Vec<R>> = batch.iter().map(&work).collect();
            if results.is_err() {
                next.store(batches.len(), Ordering::Relaxed);
            }
            done.push((index, results));
        }
    };

    let count = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
    let mut done: Vec<_> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(run)).collect();
        let panicked = |_| vec![(0, Err(io::Error::other("a thread of the build has panicked")))];
        threads.into_iter().flat_map(|thread| thread.join().unwrap_or_else(panicked)).collect()
    });

    done.sort_by_key(|(index, _)| *index);
    let mut all = Vec::with_capacity(items.len());
    for (_, results) in done {
        all.extend(results?);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order_and_an_error_is_returned() {
        let items: Vec<usize> = (0..1000).collect();
        assert_eq!(map(&items, |item| Ok(*item)).unwrap(), items);

        let failing = |item: &usize| if *item == 777 { Err(io::Error::other("777")) } else { Ok(()) };
        assert_eq!(map(&items, failing).unwrap_err().to_string(), "777");
    }
}
