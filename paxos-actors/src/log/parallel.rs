//! Spreads the work on a large file over the cores.

use std::num::NonZero;
use std::sync::LazyLock;
use std::thread;

use parking_lot::Mutex;

/// A thread is worth its start for this many bytes.
const THREAD_BYTES: usize = 2 << 20;

/// The most threads that work on one file, including the caller.
const THREADS_MAX: usize = 4;

static CORES: LazyLock<usize> =
    LazyLock::new(|| thread::available_parallelism().map_or(1, NonZero::get));

/// The results of `work` in the order of the items, which have this many bytes together.
pub(super) fn map<I: Iterator + Send, T: Send>(
    bytes: usize,
    items: I,
    work: impl Fn(I::Item) -> T + Sync,
) -> Vec<T> {
    let threads = (bytes / THREAD_BYTES).min(THREADS_MAX).min(*CORES);
    map_on(threads, items, work)
}

fn map_on<I: Iterator + Send, T: Send>(
    threads: usize,
    items: I,
    work: impl Fn(I::Item) -> T + Sync,
) -> Vec<T> {
    // Each thread takes a few items at a time. So one that starts late, or not at all, takes fewer.
    let step = (items.size_hint().0 / 64).max(1);
    let items = Mutex::new(items.enumerate());
    let done = Mutex::new(Vec::new());
    let run = || {
        loop {
            let taken: Vec<_> = items.lock().by_ref().take(step).collect();
            let Some(&(first, _)) = taken.first() else { return };
            let results: Vec<T> = taken.into_iter().map(|(_, item)| work(item)).collect();
            done.lock().push((first, results));
        }
    };
    thread::scope(|scope| {
        for _ in 1..threads {
            thread::Builder::new().name("log-start".to_owned()).spawn_scoped(scope, run).ok();
        }
        run();
    });
    let mut done = done.into_inner();
    done.sort_unstable_by_key(|(first, _)| *first);
    done.into_iter().flat_map(|(_, results)| results).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn threads_work_at_the_same_time_and_keep_the_order() {
        let all_threads = Barrier::new(4);
        let work = |item| {
            all_threads.wait();
            item
        };
        assert_eq!(map_on(4, 0..128, work), Vec::from_iter(0..128));
    }
}
