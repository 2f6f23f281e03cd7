//! Compares the two encodings of a service on a job queue: sizes, and the best of 30 rounds.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Instant;

// The allocator of the apps.
use paxos_core::{Encoding, EncodingError};
use paxos_tests as _;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const JOBS: u32 = 10_000;

#[derive(Serialize, Deserialize)]
struct Job {
    id: u32,
    queue: String,
    payload: String,
    attempts: u32,
    due: Option<u64>,
}

fn main() -> Result<(), EncodingError> {
    let job = |id| Job {
        id,
        queue: "mail".to_owned(),
        payload: "x".repeat(40),
        attempts: 1,
        due: Some(1 << 30),
    };
    compare("one job", &job(JOBS), JOBS)?;
    compare("10,000 jobs", &BTreeMap::from_iter((0..JOBS).map(|id| (id, job(id)))), 1)
}

fn compare<T: Serialize + DeserializeOwned>(
    name: &str,
    value: &T,
    calls: u32,
) -> Result<(), EncodingError> {
    for encoding in [Encoding::Compact, Encoding::SelfDescribing] {
        let bytes = encoding.encode(value)?;
        Encoding::decode::<T>(&bytes)?;
        let encode = nanoseconds(calls, || encoding.encode(black_box(value)));
        let decode = nanoseconds(calls, || Encoding::decode::<T>(black_box(&bytes)));
        let size = bytes.len();
        println!("{name}, {encoding:?}: {size} bytes, encode {encode} ns, decode {decode} ns");
    }
    Ok(())
}

fn nanoseconds<T>(calls: u32, call: impl Fn() -> T) -> u128 {
    let round = |_| {
        let begun = Instant::now();
        (0..calls).for_each(|_| drop(black_box(call())));
        (begun.elapsed() / calls).as_nanos()
    };
    (0..30).map(round).min().unwrap_or_default()
}
