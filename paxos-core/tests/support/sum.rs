//! The service used in tests: it adds numbers, publishes each sum, and publishes an alarm 2 seconds
//! after an addition. Tests of other crates include this file too.

use std::time::Duration;

use paxos_core::{Context, Encoding, StateMachine, Time};
use serde::{Deserialize, Serialize};

/// The sum so far, and the time of the next alarm.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sum(pub u64, Option<Time>);

/// The time from an addition to the alarm, and the minimum time from a leader change to the alarm.
const ALARM: Duration = Duration::from_secs(2);

impl StateMachine for Sum {
    const NAME: &'static str = "sum";
    const ENCODING: Encoding = Encoding::Compact;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = u64;
    type Reply = u64;
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, context: &mut Context<'_>, by: u64) -> u64 {
        self.0 += by;
        self.1.get_or_insert(context.time.after(ALARM));
        context.publish("sum", &self.0);
        self.0
    }

    fn query(&self, (): ()) -> u64 {
        self.0
    }

    fn next_deadline(&self) -> Option<Time> {
        self.1
    }

    fn on_timer(&mut self, context: &mut Context<'_>) {
        self.1 = None;
        context.publish("alarm", &self.0);
    }

    fn on_leader_change(&mut self, context: &mut Context<'_>) {
        self.1 = self.1.map(|at| at.max(context.time.after(ALARM)));
    }
}
