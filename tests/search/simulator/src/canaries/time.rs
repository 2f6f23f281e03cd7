//! Bugs in replicated time and in the date.

use std::collections::BTreeMap;
use std::time::Duration;

use paxos_core::internal::{Batch, Replica, UpkeepInput, UpkeepMessage};
use paxos_core::{AcceptorMessage, Ballot, LocalMessage, Message, NodeId, Slot, Time, Value};

use super::Detection::Seeds;
use super::plans::{frequent_faults, latest_framework};
use super::role_bugs::{replicas, sent, upkeeps};
use super::{Canary, Property};
use crate::simulation::{Comparison, FaultKind, FaultRate, Plan, PlantedBug, Services, Settings};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "no-ticks",
        property: Property::Progress,
        rule: "while the service has a timer, the leader stamps the log every second",
        source: "the rule of `Replica::report_deadline_or_tick`",
        detected_by: Seeds(timers_and_wrong_dates),
        bug: || Box::new(NoTicks),
    },
    Canary {
        id: "leaders-stamp-behind",
        property: Property::Progress,
        rule: "replicated time runs as fast as the clock of an idle leader",
        source: "the rule of `LeaderState::stamp`",
        detected_by: Seeds(timers_and_wrong_dates),
        bug: leaders_stamp_behind,
    },
    Canary {
        id: "late-batch-advances-time",
        property: Property::Safety,
        rule: "a batch that follows one of a higher ballot does not advance replicated time",
        source: "the invariant of `StampOffsets`",
        detected_by: Seeds(frequent_quiet_hours),
        bug: || follows_late_batches(Comparison::ByBoth),
    },
    Canary {
        id: "late-batch-expires-a-young-key",
        property: Property::Safety,
        rule: "a command with an idempotency key runs once within an hour",
        source: "the invariant of `StampOffsets`",
        detected_by: Seeds(frequent_quiet_hours),
        bug: || follows_late_batches(Comparison::ByNodes),
    },
    Canary {
        id: "leader-announces-its-own-date",
        property: Property::Safety,
        rule: "a minority of wrong clocks has no effect on the date",
        source: "the rule of `Announcer`",
        detected_by: Seeds(timers_and_wrong_dates),
        bug: ignores_dates_of_peers,
    },
    Canary {
        id: "dates-of-silent-peers-count",
        property: Property::Safety,
        rule: "a leader announces a date only with readings of a quorum that are at most 5 s old",
        source: "the rule of `Announcer`",
        detected_by: Seeds(long_outages),
        bug: keeps_dates_of_peers,
    },
];

/// Three voters with few commands. All clocks run at the right rate, and one shows a wrong date.
fn timers_and_wrong_dates(plan: Plan) -> Plan {
    let mut plan = frequent_faults(latest_framework(plan)).of_voters(3);
    plan.faults.retain(|kind, _| !matches!(kind, FaultKind::ClockJump | FaultKind::Freeze));
    Plan {
        clients: 2,
        operations: 10,
        think_time: Duration::from_secs(5),
        service_timers: true,
        drift: false,
        wrong_dates: [NodeId(1)].into(),
        ..plan
    }
}

/// Right clocks, and faults that outlast a reading of a clock.
fn long_outages(plan: Plan) -> Plan {
    let mut plan = Plan { wrong_dates: Default::default(), ..timers_and_wrong_dates(plan) };
    for rate in plan.faults.values_mut() {
        *rate = FaultRate { interval: Duration::from_secs(10), duration: Duration::from_secs(12) };
    }
    Plan { fault_period: Duration::from_secs(60), ..plan }
}

/// Many clients with keys. After quiet hours, an isolated leader lasts long enough to propose their
/// repeats too, in more slots than its successor fills.
fn frequent_quiet_hours(plan: Plan) -> Plan {
    let plan = latest_framework(plan).only_reordering().of_voters(3).with_window(64);
    let mut settings = Settings::default();
    settings.proposer.quorum_timeout = Duration::from_secs(3);
    settings.election.heartbeat_interval = Duration::from_millis(150);
    settings.election.suspect_after = Duration::from_millis(750);
    let rate = FaultRate { interval: Duration::from_secs(1), duration: Duration::ZERO };
    Plan {
        clients: 16,
        operations: 30,
        think_time: Duration::from_secs(2),
        reordering: 0,
        faults: [(FaultKind::QuietHours, rate)].into(),
        fault_period: Duration::from_secs(30),
        idempotency_keys: true,
        service_timers: false,
        settings,
        ..plan.with_lease(Duration::ZERO, 0)
    }
}

struct NoTicks;

impl PlantedBug for NoTicks {
    fn report_deadline_or_tick(&mut self, replica: &mut Replica<Services>) -> Option<LocalMessage> {
        replica.report_deadline()
    }
}

fn leaders_stamp_behind() -> Box<dyn PlantedBug> {
    sent(|message| {
        if let Message::Acceptor(AcceptorMessage::Accept { ballot, value, .. }) = message
            && let Value::Commands(batch) = value
            && batch.by == *ballot
        {
            batch.stamp = Time(batch.stamp.0 / 2);
        }
    })
}

/// All replicas treat a late batch as one of the newest leader. Without the checkers that compare
/// replicas, only the consequences are visible.
fn follows_late_batches(comparison: Comparison) -> Box<dyn PlantedBug> {
    // The highest ballot that has stamped a batch up to each slot.
    let mut newest = BTreeMap::<Slot, Ballot>::new();
    replicas(comparison, move |_, replica, slot, value| {
        let Value::Commands(batch) = value else { return replica.apply(slot, value) };
        let before = newest.range(..slot).next_back();
        let by = before.map_or(batch.by, |(_, newest)| batch.by.max(*newest));
        newest.insert(slot, by);
        replica.apply(slot, &Value::Commands(Batch { by, ..batch.clone() }))
    })
}

/// A leader waits for the dates of its peers, so they still arrive, but show its own clock.
fn ignores_dates_of_peers() -> Box<dyn PlantedBug> {
    upkeeps(|upkeep, readings, mut input, out| {
        if let UpkeepInput::Message(_, UpkeepMessage::Date(date)) = &mut input {
            *date = readings.date;
        }
        upkeep.handle(readings, input, out);
    })
}

/// A new leader acts as if all peers had just repeated their dates.
fn keeps_dates_of_peers() -> Box<dyn PlantedBug> {
    upkeeps(|upkeep, readings, input, out| {
        if matches!(input, UpkeepInput::Leader(_)) {
            let peers: Vec<_> = upkeep.status().links.links().keys().copied().collect();
            for peer in peers {
                let date = UpkeepMessage::Date(readings.date);
                upkeep.handle(readings, UpkeepInput::Message(peer, date), out);
            }
        }
        upkeep.handle(readings, input, out);
    })
}
