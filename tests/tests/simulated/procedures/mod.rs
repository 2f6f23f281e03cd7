//! The status, the guard, transfers and rejoins of complete nodes, on broken links and in slow
//! clusters. The operator uses the defaults of the command line.

mod links;
mod lives;
mod operator;
mod seeds;
mod slow;

use std::time::Duration;

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
