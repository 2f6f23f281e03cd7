//! Complete nodes in virtual time, on links that are long, lossy or slow. The tests print their
//! figures; `--nocapture` shows them.

mod bandwidth;
mod elections;
mod epochs;
mod findings;
mod links;
mod partitions;
mod pauses;
mod placement;
mod reads;
mod seeds;
mod world;

use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
