//! Puts values under random keys into stores of `disk_kv`, one thread for each, without any
//! replication. It commits as often as a node does. No cluster on the same machine can be faster,
//! so `tests/soak/large-state` prints this limit.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{io, thread};

use clap::Parser;
use disk_kv::{Store, StoreConfig};
use paxos_actors::DiskStateMachine;
use paxos_core::Random;

const VALUE_BYTES: usize = 256;

/// As with the default of `commit_bytes`.
const PUTS_PER_COMMIT: usize = (1 << 20) / VALUE_BYTES;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Print the mean of the puts per second of these stores. No node can use them afterwards
#[derive(Parser)]
struct AloneOptions {
    #[arg(required = true)]
    folders: Vec<PathBuf>,
    #[arg(long)]
    seconds: u64,
}

fn main() -> io::Result<()> {
    let AloneOptions { folders, seconds } = AloneOptions::parse();
    let start = |folder: PathBuf| thread::spawn(move || put(&folder, Duration::from_secs(seconds)));
    let threads: Vec<_> = folders.into_iter().map(start).collect();
    let (count, mut sum) = (threads.len(), 0.0);
    for thread in threads {
        sum += thread.join().expect("no store panics")?;
    }
    println!("{:.0}", sum / count as f64);
    Ok(())
}

/// Returns the puts per second.
fn put(folder: &Path, duration: Duration) -> io::Result<f64> {
    let (mut store, _) = Store::open(&StoreConfig::default(), folder)?;
    let (mut random, value) = (Random::new(u64::MAX), "v".repeat(VALUE_BYTES));
    let (began, mut puts) = (Instant::now(), 0);
    while began.elapsed() < duration {
        for _ in 0..PUTS_PER_COMMIT {
            store.set(&format!("{:016x}", random.draw()), Some(&value))?;
        }
        store.commit(b"no mark of a node")?;
        puts += PUTS_PER_COMMIT;
    }
    Ok(puts as f64 / began.elapsed().as_secs_f64())
}
