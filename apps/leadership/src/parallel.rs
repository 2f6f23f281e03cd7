//! Runs independent tasks on several threads, and shows their progress.

use std::cell::RefCell;
use std::fmt::Display;
use std::io::{IsTerminal, Write};
use std::num::NonZero;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use parking_lot::Mutex;

/// The interval between two progress messages.
const PROGRESS: Duration = Duration::from_secs(2);

thread_local! {
    /// The task that this thread is running, as text.
    static CURRENT_TASK: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// The number of threads. No result depends on it.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Jobs {
    /// Number of parallel runs [default: the number of processors]
    #[arg(long, value_name = "N")]
    jobs: Option<NonZero<usize>>,
}

impl Jobs {
    /// The same with an upper limit.
    pub fn at_most(self, threads: usize) -> Self {
        Jobs { jobs: NonZero::new(self.threads().min(threads)) }
    }

    /// The result of each task, in order. The progress on stderr calls the tasks `noun`.
    pub fn map<T: Display + Sync, R: Send>(
        self,
        noun: &str,
        tasks: &[T],
        run: impl Fn(&T) -> R + Sync,
    ) -> Vec<R> {
        let jobs = self.threads().min(tasks.len());
        let next = AtomicUsize::new(0);
        let results = Mutex::new(Vec::new());
        name_panicking_task();
        std::thread::scope(|scope| {
            let work = || {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    let Some(task) = tasks.get(number) else { return };
                    CURRENT_TASK.set(Some(task.to_string()));
                    let result = run(task);
                    results.lock().push((number, result));
                }
            };
            let workers: Vec<_> = (0..jobs).map(|_| scope.spawn(work)).collect();
            let is_finished = || workers.iter().all(|worker| worker.is_finished());
            show_progress(noun, || results.lock().len(), tasks.len(), is_finished);
        });
        let mut results = results.into_inner();
        results.sort_unstable_by_key(|(number, _)| *number);
        results.into_iter().map(|(_, result)| result).collect()
    }

    fn threads(self) -> usize {
        self.jobs.or_else(|| std::thread::available_parallelism().ok()).map_or(1, NonZero::get)
    }
}

/// Installs a panic hook that prints the task in which a panic occurred.
fn name_panicking_task() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if let Some(task) = CURRENT_TASK.take() {
                writeln!(std::io::stderr(), "panic in: {task}").ok();
            }
            default_hook(panic);
        }));
    });
}

/// Prints the number of finished tasks until all workers have finished. Short work prints nothing.
/// On a terminal each message overwrites the previous one.
fn show_progress(
    noun: &str,
    done: impl Fn() -> usize,
    count: usize,
    is_finished: impl Fn() -> bool,
) {
    let start = Instant::now();
    let mut shown = None;
    let mut err = std::io::stderr();
    let end = if err.is_terminal() { "\r" } else { "\n" };
    while !is_finished() {
        let done = done();
        if done > 0 && shown.unwrap_or(start).elapsed() >= PROGRESS {
            shown = Some(Instant::now());
            let left = start.elapsed().mul_f64((count - done) as f64 / done as f64).as_secs();
            write!(err, "{done} of {count} {noun}, about {left} s left    {end}").ok();
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    if shown.is_some() {
        let seconds = start.elapsed().as_secs();
        writeln!(err, "{:<50}", format!("{} of {count} {noun} in {seconds} s", done())).ok();
    }
}
