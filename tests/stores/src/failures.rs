//! Commands of the counter that end their node, after they have changed the state and published
//! an event.
//!
//! The name of a counter, up to its first `-`, selects the failure. The variable `FAILS` lists the
//! failures or the whole names at which this process fails, with commas, or is `all`. Without it,
//! the program is a corrected one.

use std::hint::black_box;
use std::sync::{LazyLock, Mutex};
use std::{env, io, process, thread};

/// Each counter of the kind `cache` takes this lock, and `cache-bad` panics under it.
static CACHE: Mutex<()> = Mutex::new(());

/// Fails as the name of this counter asks, if `FAILS` allows it. `abort`, `overflow` and
/// `allocation` abort the process, and `hang` never returns.
///
/// # Errors
/// For `database`. The caller makes it an error of its database.
///
/// # Panics
/// For `panic`, and for `cache-bad`.
pub fn fail_at(counter: &str) -> io::Result<()> {
    let kind = counter.split_once('-').map_or(counter, |(kind, _)| kind);
    let list = env::var("FAILS").unwrap_or_default();
    if list != "all" && !list.split(',').any(|listed| listed == kind || listed == counter) {
        return Ok(());
    }
    match kind {
        "panic" => panic!("a planted panic at {counter}"),
        "cache" => {
            let _held = CACHE.lock().expect("no command has panicked under it");
            assert_ne!(counter, "cache-bad", "a planted panic under a lock");
        }
        "abort" => process::abort(),
        "overflow" => recurse(),
        "allocation" => drop(black_box(Vec::<u8>::with_capacity(usize::MAX / 4))),
        "hang" => loop {
            thread::park();
        },
        "database" => return Err(io::Error::other(format!("a planted error at {counter}"))),
        _ => {}
    }
    Ok(())
}

/// Whether `FAILS` names this edit of the program: `fee` takes 1 from each increment, and `error`
/// changes the error of `set`.
pub(crate) fn is_edited(edit: &str) -> bool {
    static LIST: LazyLock<String> = LazyLock::new(|| env::var("FAILS").unwrap_or_default());
    *LIST == edit
}

fn recurse() {
    let frame = [0u8; 1024];
    if black_box(true) {
        recurse();
    }
    black_box(&frame);
}
