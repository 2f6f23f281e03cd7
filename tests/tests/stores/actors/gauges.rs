//! A slow gauge leaves its replica time for commands.

use std::cell::Cell;
use std::sync::OnceLock;
use std::thread::sleep;
use std::time::{Duration, Instant};

use paxos_app::{actor, data};

use crate::access::nodes::{Nodes, until};

const GAUGE_TIME: Duration = Duration::from_millis(150);

/// The first pause that a replica has made between two runs.
static PAUSE: OnceLock<Duration> = OnceLock::new();

thread_local! {
    static LAST_RUN: Cell<Option<Instant>> = const { Cell::new(None) };
}

#[data]
#[derive(Default)]
struct Slow;

#[actor(name = "slow")]
impl Slow {
    #[gauge]
    fn figure(&self) -> u8 {
        if let Some(last) = LAST_RUN.replace(Some(Instant::now())) {
            PAUSE.get_or_init(|| last.elapsed());
        }
        // This makes the gauge slow. The test itself waits for a condition.
        sleep(GAUGE_TIME);
        1
    }
}

#[tokio::test]
async fn a_slow_gauge_runs_less_often() {
    let nodes = Nodes::start::<Slow>(|node| node).await;
    let pause = until(async || PAUSE.get().copied()).await;
    assert!(pause >= 18 * GAUGE_TIME, "{pause:?}");
    nodes.stop().await;
}
