//! Bugs in leader leases.

use std::time::Duration;

use paxos_core::internal::{AcceptorOptions, ElectionMessage, Recovered, RoundId};
use paxos_core::{
    Acceptor, AcceptorMessage, Configurations, Effect, Envelope, Input, LocalMessage, Membership,
    Message, NodeId, ProposerMessage, ProposerOptions, ReadLevel, Role, RoleKind, Slot, Time,
};
use serde_json::json;

use super::Detection::{Scenario, Seeds};
use super::lone_leader::{BALLOT, LoneLeader, ME, three_voters};
use super::plans::latest_framework;
use super::reads::confirms_a_deposed_leader;
use super::role_bugs::{acceptors, edit, ignoring, proposers};
use super::{Canary, Property};
use crate::simulation::{AnyRole, FaultKind, FaultRate, Plan, PlantedBug, Settings};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "grants-lease-to-deposed-leader",
        property: Property::Safety,
        rule: "an acceptor grants no lease below its promised ballot",
        source: "S13",
        detected_by: Seeds(long_leases),
        bug: || confirms_a_deposed_leader(true),
    },
    Canary {
        id: "promises-despite-a-lease",
        property: Property::Safety,
        rule: "an acceptor promises nothing to other nodes while its lease is valid",
        source: "C6",
        detected_by: Seeds(long_leases),
        bug: promises_despite_a_lease,
    },
    Canary {
        id: "restart-ends-granted-leases",
        property: Property::Safety,
        rule: "a restarted acceptor promises nothing for the length of one lease",
        source: "C9",
        detected_by: Scenario(campaign_after_a_restart),
        bug: restart_ends_granted_leases,
    },
    Canary {
        id: "lease-starts-at-its-arrival",
        property: Property::Safety,
        rule: "a lease starts when it was requested, not when it was granted",
        source: "C5",
        detected_by: Scenario(lease_expires),
        bug: lease_starts_at_its_arrival,
    },
    Canary {
        id: "lease-ignores-drift",
        property: Property::Safety,
        rule: "the holder shortens its lease by the clock drift bound",
        source: "C7",
        detected_by: Scenario(lease_expires),
        bug: lease_ignores_drift,
    },
    Canary {
        id: "lease-outlives-the-transfer",
        property: Property::Safety,
        rule: "after a transfer, the old leader cannot renew its lease under the same ballot",
        source: "C10",
        detected_by: Scenario(lease_during_a_transfer),
        bug: lease_outlives_the_transfer,
    },
    Canary {
        id: "lease-outlives-a-stopped-clock",
        property: Property::Safety,
        rule: "a leader gives up its lease if its clock stood still",
        source: "C13",
        detected_by: Scenario(lease_with_a_stopped_clock),
        bug: || {
            ignoring(RoleKind::Proposer, |message| matches!(message, LocalMessage::ClockStopped))
        },
    },
    Canary {
        id: "grants-the-initial-length",
        property: Property::Safety,
        rule: "an acceptor grants the whole length that a round names, or nothing",
        source: "`RoundId`",
        detected_by: Seeds(changing_leases),
        bug: grants_the_initial_length,
    },
    Canary {
        id: "restarts-with-the-initial-length",
        property: Property::Safety,
        rule: "a restarted acceptor promises nothing for the length that it has stored",
        source: "C9",
        detected_by: Seeds(changing_leases),
        bug: || Box::new(IgnoresStoredLength),
    },
];

/// Three voters with constant partitions, pauses and leadership transfers. Leases are longer than
/// the time after which a leader is suspected.
fn long_leases(plan: Plan) -> Plan {
    let plan = plan.of_voters(3).with_lease(Duration::from_millis(600), 50_000);
    let mut plan = Plan { drift: false, settings: Settings::default(), ..plan.with_usual_faults() };
    for (fault, interval, duration) in [
        (FaultKind::Partition, 700, 600),
        (FaultKind::Pause, 900, 500),
        (FaultKind::LeadershipTransfer, 2000, 1),
    ] {
        plan.faults.insert(fault, FaultRate::of_millis(interval, duration));
    }
    plan.faults.retain(|kind, _| !matches!(kind, FaultKind::ClockJump | FaultKind::Freeze));
    let think_time = Duration::from_millis(100);
    let fault_period = Duration::from_secs(20);
    Plan { think_time, fault_period, latency: Duration::from_millis(5), ..plan }
}

/// Three voters whose short lease changes often. Acceptors restart while their leader is paused.
fn changing_leases(plan: Plan) -> Plan {
    let mut plan =
        latest_framework(long_leases(plan)).with_lease(Duration::from_millis(100), 50_000);
    let rate = FaultRate::of_millis;
    plan.faults = [(FaultKind::Crash, rate(500, 20)), (FaultKind::Pause, rate(1500, 1000))].into();
    plan.adaptation.lease_interval = Some(Duration::from_secs(1));
    plan
}

fn grants_the_initial_length() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        let Input::Message(from, Message::Acceptor(AcceptorMessage::Confirm { ballot, round })) =
            input
        else {
            return acceptor.handle(context.now, input, out);
        };
        let request = RoundId::from(round);
        let unnamed = AcceptorMessage::Confirm { ballot, round: request.number() };
        acceptor.handle(context.now, Input::Message(from, Message::Acceptor(unnamed)), out);
        if let Some(Effect::Send(answer)) = out.last_mut()
            && let Message::Proposer(ProposerMessage::Confirmed { round, .. }) = &mut answer.message
        {
            *round = request.answer().0;
        }
    })
}

struct IgnoresStoredLength;

impl PlantedBug for IgnoresStoredLength {
    fn uses_stored_lease(&self) -> bool {
        false
    }
}

fn is_prepare(input: &Input) -> bool {
    matches!(input, Input::Message(_, Message::Acceptor(AcceptorMessage::Prepare { .. })))
}

fn promises_despite_a_lease() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        if is_prepare(&input) {
            edit(acceptor, |state| state["lease"]["granted"] = json!(null));
        }
        acceptor.handle(context.now, input, out);
    })
}

fn restart_ends_granted_leases() -> Box<dyn PlantedBug> {
    acceptors(|context, acceptor, input, out| {
        if is_prepare(&input) {
            edit(acceptor, |state| state["lease"]["silent_until"] = json!(0));
        }
        acceptor.handle(context.now, input, out);
    })
}

fn lease_starts_at_its_arrival() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        let granted = matches!(
            input,
            Input::Message(_, Message::Proposer(ProposerMessage::Confirmed { granted: true, .. }))
        );
        proposer.handle(context.now, input, out);
        if granted && proposer.leads() {
            let now = json!(context.now);
            edit(proposer, |state| {
                let lease = &mut state["leadership"]["rounds"]["lease"];
                if lease["by"].as_array().is_some_and(|by| !by.is_empty()) {
                    lease["asked"] = now;
                }
            });
        }
    })
}

fn lease_ignores_drift() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        edit(proposer, |state| state["configurations"][0][1]["drift_ppm"] = json!(0));
        proposer.handle(context.now, input, out);
    })
}

fn lease_outlives_the_transfer() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| match input {
        Input::Message(_, Message::Local(LocalMessage::TransferTo { ballot, to })) => {
            let message = Message::Election(ElectionMessage::TimeoutNow { ballot });
            out.push(Effect::Send(Envelope { from: context.me, to, message }));
        }
        input => proposer.handle(context.now, input, out),
    })
}

fn genesis() -> Membership {
    Membership { lease: Duration::from_millis(200), ..three_voters() }
}

/// An acceptor restarted a tenth of a lease ago, and a node campaigns.
fn campaign_after_a_restart(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let genesis = genesis();
    bug.on_start(&genesis);
    let options = AcceptorOptions { lease: genesis.lease, ..AcceptorOptions::default() };
    let start = Time(1_000_000);
    let mut acceptor = Acceptor::recover(ME, options, &Recovered::default(), start);
    let mut campaign = |now| {
        let prepare =
            AcceptorMessage::Prepare { ballot: BALLOT, first: Slot::FIRST, given_up: None };
        let input = Input::Message(ME, Message::Acceptor(prepare));
        let mut out = Vec::new();
        bug.handle(ME, &mut AnyRole::Acceptor(&mut acceptor), now, input, &mut out);
        out.iter().any(|effect| matches!(effect, Effect::Persist(_)))
    };
    if campaign(start.after(genesis.lease / 10)) {
        return Err("a restarted acceptor ignores leases that it may have granted".to_owned());
    }
    if campaign(start.after(genesis.lease * 2)) {
        Ok(())
    } else {
        Err("an acceptor rejects campaigns for too long after a restart".to_owned())
    }
}

/// The leader requested the lease at 10 ms and got it at 160 ms.
fn with_a_lease(bug: &mut dyn PlantedBug) -> Result<LoneLeader<'_>, String> {
    let long = Duration::from_secs(10);
    let retransmit = long;
    let confirm_every = long;
    let options =
        ProposerOptions { retransmit, confirm_every, quorum_timeout: long, ..Default::default() };
    let mut leader = LoneLeader::new(bug, &genesis(), options);
    leader.handle(10, Input::Timeout);
    leader.advance(10, 2, Configurations::genesis(genesis()));
    leader.confirm(160, &[1, 2], 1, true);
    leader.read(170, 2, ReadLevel::Lease).ok_or("the leader does not use its valid lease")?;
    Ok(leader)
}

/// A lease of 200 ms ends 190.476 ms after it was requested.
fn lease_expires(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let mut leader = with_a_lease(bug)?;
    match leader.read(205, 2, ReadLevel::Lease) {
        Some(_) => Err("the leader uses an expired lease".to_owned()),
        None => Ok(()),
    }
}

/// The virtual machine of a leader was suspended, and its clock stood still. Answers to earlier
/// requests must not renew the lease.
fn lease_with_a_stopped_clock(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let mut leader = with_a_lease(bug)?;
    leader.local(171, LocalMessage::ClockStopped);
    leader.confirm(172, &[3], 1, true);
    match leader.read(173, 2, ReadLevel::Lease) {
        Some(_) => Err("the leader uses its lease although its clock stood still".to_owned()),
        None => Ok(()),
    }
}

fn lease_during_a_transfer(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let mut leader = with_a_lease(bug)?;
    let until = Time(2_000_000);
    leader.local(171, LocalMessage::PauseProposals { ballot: BALLOT, until });
    leader.local(172, LocalMessage::TransferTo { ballot: BALLOT, to: NodeId(2) });
    match leader.read(173, 2, ReadLevel::Lease) {
        Some(_) => Err("the leader uses a lease that it gave up".to_owned()),
        None => Ok(()),
    }
}
