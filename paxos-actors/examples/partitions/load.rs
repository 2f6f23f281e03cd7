//! The load for `tests/bench/regions/partitions`.

use std::time::{Duration, Instant};

use futures_util::future::try_join_all;

use super::PartitionClients;

const CALLERS: usize = 64;
const KEYS: usize = 1000;

/// The clients find their leaders, and the connections their rates, before the count begins.
const WARM_UP: Duration = Duration::from_secs(2);

/// The number of puts that are acknowledged within this time. Each caller uses all keys in turn.
pub(super) async fn count_puts(
    clients: &PartitionClients,
    seconds: u32,
    value_bytes: usize,
) -> anyhow::Result<u64> {
    let value = "x".repeat(value_bytes);
    let start = Instant::now() + WARM_UP;
    let counted = start..start + Duration::from_secs(seconds.into());
    let put_often = async |caller: usize| {
        let mut key = caller * KEYS / CALLERS;
        let mut puts = 0;
        while Instant::now() < counted.end {
            clients.put(&key.to_string(), &value).await?;
            puts += u64::from(counted.contains(&Instant::now()));
            key = (key + 1) % KEYS;
        }
        anyhow::Ok(puts)
    };
    Ok(try_join_all((0..CALLERS).map(&put_often)).await?.into_iter().sum())
}
