//! The service `counter` in memory, with [failures](crate::failures) and [ballast](crate::ballast).

use std::collections::BTreeMap;

use crate::Command;
use counter::machine::PAGE_MAX;
use counter::{Answer, CounterError, CounterService, Query};
use paxos_actors::{Context, Encoding, StateMachine, Time};
use serde::{Deserialize, Serialize};

use crate::ballast::ballast_of;
use crate::failures::fail_at;
use crate::ready_counters::changed;

/// A timer deletes this counter at once, and then fails as the counter `abort-timer` does.
const TIMER: &str = "timer";

/// Counters in memory. They have the encoding of `Counters`, so `counter` reads their backups.
#[derive(Default, Serialize, Deserialize)]
pub struct MemoryCounters {
    values: BTreeMap<String, u64>,
}

impl StateMachine for MemoryCounters {
    const NAME: &'static str = CounterService::NAME;
    const ENCODING: Encoding = Encoding::Compact;
    const STREAMS_SNAPSHOTS: bool = true;
    type Command = Command;
    type Reply = Result<u64, CounterError>;
    type Query = Query;
    type Answer = Answer;

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> Self::Reply {
        for (key, value) in ballast_of(context, &command) {
            self.values.insert(key + &value, 0);
        }
        let (name, reply) = changed(command, |name| Ok(self.values.get(name).copied()))
            .expect("a map can always be read");
        let value = reply?;
        self.values.insert(name.clone(), value);
        context.publish(&name, &value);
        fail_at(&name).expect("this state has no database that could fail");
        Ok(value)
    }

    fn next_deadline(&self) -> Option<Time> {
        self.values.contains_key(TIMER).then_some(Time(0))
    }

    fn on_timer(&mut self, _: &mut Context<'_>) {
        self.values.remove(TIMER);
        fail_at("abort-timer").expect("this state has no database that could fail");
    }

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Get { name } => Answer::Value(self.values.get(&name).copied().unwrap_or(0)),
            Query::List { after } => {
                let first = after.unwrap_or_else(|| "\u{1}".to_owned()) + "\0";
                let page = self.values.range(first..).take(PAGE_MAX);
                Answer::Page(page.map(|(name, value)| (name.clone(), *value)).collect())
            }
        }
    }
}
