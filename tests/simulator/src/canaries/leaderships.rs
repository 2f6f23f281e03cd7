//! Bugs in elections and leadership transfers.

use paxos_core::{
    Ballot, Configurations, DiskCondition, Effect, Election, ElectionMessage, ElectionOptions,
    ElectionPolicy, Envelope, Heartbeat, Input, LocalMessage, Membership, Message, NodeId,
    ProposerMessage, Role, Slot, Time,
};
use serde_json::json;

use super::Detection::{Scenario, Seeds};
use super::plans::{frequent_faults, with_frequent};
use super::role_bugs::{edit, effects, proposers, roles};
use super::{Canary, Property};
use crate::simulation::{AnyRole, FaultKind, Plan, PlantedBug};

pub(super) const CANARIES: &[Canary] = &[
    Canary {
        id: "campaigns-without-backoff",
        property: Property::Progress,
        rule: "the pause between campaigns and their timeout grow with each failure",
        source: "B14",
        detected_by: Seeds(Plan::with_slow_disks),
        bug: campaigns_without_backoff,
    },
    Canary {
        id: "campaigns-at-every-nack",
        property: Property::Progress,
        rule: "a rejected proposer pauses before its next campaign",
        source: "B14",
        detected_by: Seeds(frequent_faults),
        bug: campaigns_at_every_nack,
    },
    Canary {
        id: "never-steps-down",
        property: Property::Progress,
        rule: "a leader steps down if no quorum confirms it",
        source: "B16",
        detected_by: Seeds(|plan| with_frequent(plan, FaultKind::Partition)),
        bug: never_steps_down,
    },
    Canary {
        id: "heartbeats-without-log-position",
        property: Property::Progress,
        rule: "every heartbeat reports how far the sender knows the log",
        source: "the fetch rule of `Learner`",
        detected_by: Seeds(frequent_faults),
        bug: heartbeats_without_log_position,
    },
    Canary {
        id: "never-suspects-a-node",
        property: Property::Progress,
        rule: "a failure detector eventually suspects every crashed node",
        source: "completeness, in the sense of Chandra & Toueg",
        detected_by: Seeds(|plan| {
            let detector = ElectionPolicy::Fixed;
            with_frequent(plan.of_voters(5).with_policy(&detector), FaultKind::DiskLost)
        }),
        bug: never_suspects_a_node,
    },
    Canary {
        id: "campaigns-despite-a-live-leader",
        property: Property::Progress,
        rule: "no node campaigns while a quorum hears the leader",
        source: "B17",
        detected_by: Scenario(a_link_to_the_leader_is_gone),
        bug: campaigns_despite_a_live_leader,
    },
    Canary {
        id: "campaigns-with-missing-slots",
        property: Property::Progress,
        rule: "a node that lacks trimmed slots lets a more complete node lead",
        source: "B26",
        detected_by: Scenario(a_candidate_lacks_trimmed_slots),
        bug: campaigns_with_missing_slots,
    },
    Canary {
        id: "leads-with-a-stalled-disk",
        property: Property::Progress,
        rule: "a leader with a stalled disk transfers leadership",
        source: "B19",
        detected_by: Scenario(a_disk_of_the_leader_stalls),
        bug: ignores_stalled_disks,
    },
    Canary {
        id: "ready-before-elected-is-dropped",
        property: Property::Progress,
        rule: "a leader reports that it is ready, also if `Ready` overtakes `Elected`",
        source: "the rule of `LocalMessage`",
        detected_by: Seeds(|plan| plan),
        bug: drops_an_early_ready,
    },
];

/// Neither the election role nor the proposer counts failed campaigns.
fn campaigns_without_backoff() -> Box<dyn PlantedBug> {
    roles(|context, role, input, out| {
        role.handle(context.now, input, out);
        match role {
            AnyRole::Proposer(proposer) => edit(*proposer, |state| state["failures"] = json!(0)),
            AnyRole::Election(election) => edit(*election, |state| state["failures"] = json!(0)),
            AnyRole::Acceptor(_) | AnyRole::Learner(_) | AnyRole::SnapshotSync(_) => {}
        }
    })
}

fn campaigns_at_every_nack() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        let nacked = match &input {
            Input::Message(_, Message::Proposer(ProposerMessage::Nack { ballot, .. })) => {
                proposer.ballot().filter(|mine| mine == ballot)
            }
            _ => None,
        };
        proposer.handle(context.now, input, out);
        let Some(ballot) = nacked else { return };
        for inside in [LocalMessage::Resign { ballot }, LocalMessage::Campaign { given_up: None }] {
            proposer.handle(context.now, Input::Message(context.me, Message::Local(inside)), out);
        }
    })
}

fn never_steps_down() -> Box<dyn PlantedBug> {
    proposers(|context, proposer, input, out| {
        if proposer.leads() {
            let now = json!(context.now);
            edit(proposer, |state| state["leadership"]["rounds"]["confirmed"] = now);
        }
        proposer.handle(context.now, input, out);
    })
}

fn heartbeats_without_log_position() -> Box<dyn PlantedBug> {
    effects(|_, mut effect| {
        if let Effect::Send(Envelope {
            message: Message::Election(ElectionMessage::Heartbeat(heartbeat)),
            ..
        }) = &mut effect
        {
            heartbeat.next = Slot::FIRST;
        }
        vec![effect]
    })
}

/// The detector always sees a fresh heartbeat of every node.
fn never_suspects_a_node() -> Box<dyn PlantedBug> {
    roles(|context, role, input, out| {
        if let AnyRole::Election(election) = role {
            edit(*election, |state| {
                let heartbeats = state["detector"]["Fixed"]["last_heartbeats"].as_object_mut();
                heartbeats.into_iter().flatten().for_each(|(_, at)| *at = json!(context.now));
            });
        }
        role.handle(context.now, input, out);
    })
}

/// The node ignores reports of other nodes that they hear a leader.
fn campaigns_despite_a_live_leader() -> Box<dyn PlantedBug> {
    roles(|context, role, mut input, out| {
        if let Input::Message(
            _,
            Message::Election(ElectionMessage::Heartbeat(Heartbeat {
                leading: None, leader, ..
            })),
        ) = &mut input
        {
            *leader = None;
        }
        role.handle(context.now, input, out);
    })
}

fn campaigns_with_missing_slots() -> Box<dyn PlantedBug> {
    roles(|context, role, input, out| {
        let missing_slots =
            matches!(input, Input::Message(_, Message::Local(LocalMessage::MissingSlots { .. })));
        if !missing_slots || !matches!(role, AnyRole::Election(_)) {
            role.handle(context.now, input, out);
        }
    })
}

fn ignores_stalled_disks() -> Box<dyn PlantedBug> {
    roles(|context, role, input, out| {
        if !matches!(input, Input::Message(_, Message::Local(LocalMessage::DiskCondition { .. }))) {
            role.handle(context.now, input, out);
        }
    })
}

fn drops_an_early_ready() -> Box<dyn PlantedBug> {
    roles(|context, role, input, out| match (&*role, &input) {
        (
            AnyRole::Election(election),
            Input::Message(_, Message::Local(LocalMessage::Ready { ballot })),
        ) if election.leader() != Some(*ballot) => {}
        _ => role.handle(context.now, input, out),
    })
}

/// The disk of a leader stalls while it hears two followers that can lead.
fn a_disk_of_the_leader_stalls(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let (me, ballot) = (NodeId(1), Ballot { round: 1, node: NodeId(1), incarnation: 1 });
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    let genesis = Membership::of_voters(voters).map_err(|error| error.to_string())?;
    bug.on_start(&genesis);
    let (options, configurations) = (ElectionOptions::default(), Configurations::genesis(genesis));
    let mut election = Election::new(me, 1, options, configurations, 1, Time(0));
    let heartbeat =
        Heartbeat { sequence: 1, incarnation: 1, can_lead: true, ..Heartbeat::default() };
    let heartbeat = Message::Election(ElectionMessage::Heartbeat(heartbeat));
    let mut out = Vec::new();
    for (from, message) in [
        (me, Message::Local(LocalMessage::Elected { ballot })),
        (NodeId(2), heartbeat.clone()),
        (NodeId(3), heartbeat),
        (me, Message::Local(LocalMessage::DiskCondition { condition: DiskCondition::Stalled })),
    ] {
        let input = Input::Message(from, message);
        bug.handle(me, &mut AnyRole::Election(&mut election), Time(1), input, &mut out);
    }
    let transfers = |effect: &Effect| effect.to_string().starts_with("n1 -> n1 pause");
    out.iter()
        .any(transfers)
        .then_some(())
        .ok_or_else(|| "the leader does not transfer leadership".to_owned())
}

/// There is no leader, and one node lacks slots that another has trimmed. It must campaign only
/// after it no longer hears that other node.
fn a_candidate_lacks_trimmed_slots(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let (me, ahead, third) = (NodeId(1), NodeId(2), NodeId(3));
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    let genesis = Membership::of_voters(voters).map_err(|error| error.to_string())?;
    bug.on_start(&genesis);
    let configurations = Configurations::genesis(genesis);
    let options = ElectionOptions::default();
    let mut election = Election::new(me, 1, options, configurations, 1, Time(0));
    let mut campaigns = |now, input| {
        let mut out = Vec::new();
        bug.handle(me, &mut AnyRole::Election(&mut election), now, input, &mut out);
        out.iter().any(|effect| effect.to_string() == "n1 -> n1 campaign")
    };
    let heartbeat = |sequence: u64, next| {
        let (sent, can_lead) = (Time(sequence * 50_000), true);
        let rest = Heartbeat { incarnation: 1, ..Heartbeat::default() };
        let heartbeat = Heartbeat { sequence, sent, next, can_lead, ..rest };
        Message::Election(ElectionMessage::Heartbeat(heartbeat))
    };
    let missing_slots = Message::Local(LocalMessage::MissingSlots { peer: ahead, end: Slot(90) });
    let mut campaigned = [campaigns(Time(0), Input::Message(me, missing_slots)), false];
    for sequence in 1..200 {
        let (now, is_silent) = (Time(sequence * 50_000), sequence >= 100);
        if !is_silent {
            let heartbeats = Input::Message(ahead, heartbeat(sequence, Slot(99)));
            campaigned[0] |= campaigns(now, heartbeats);
        }
        let heartbeats = Input::Message(third, heartbeat(sequence, Slot(1)));
        campaigned[usize::from(is_silent)] |=
            campaigns(now, heartbeats) | campaigns(now, Input::Timeout);
    }
    match campaigned {
        [true, _] => Err("it campaigns although it lacks slots".to_owned()),
        [false, false] => Err("it does not campaign although no other node can lead".to_owned()),
        [false, true] => Ok(()),
    }
}

/// For every policy: a node that no longer hears the leader does not campaign while another node
/// hears it. It campaigns when that node does not hear the leader either.
fn a_link_to_the_leader_is_gone(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let (me, leader, other) = (NodeId(1), NodeId(3), NodeId(2));
    let voters = (1..=3).map(|id| (NodeId(id), format!("n{id}:1")));
    let genesis = Membership::of_voters(voters).map_err(|error| error.to_string())?;
    bug.on_start(&genesis);
    let ballot = Ballot { round: 1, node: leader, incarnation: 1 };
    for rule in [ElectionPolicy::Heartbeat, ElectionPolicy::Fixed, ElectionPolicy::Phi] {
        let options = ElectionOptions { policy: rule, ..ElectionOptions::default() };
        let configurations = Configurations::genesis(genesis.clone());
        let mut election = Election::new(me, 1, options, configurations, 1, Time(0));
        let mut campaigns = |now, input| {
            let mut out = Vec::new();
            bug.handle(me, &mut AnyRole::Election(&mut election), now, input, &mut out);
            let campaigns = |effect: &Effect| effect.to_string() == "n1 -> n1 campaign";
            out.iter().any(campaigns)
        };
        let heartbeat = |sequence: u64, leading: Option<Ballot>, leader| {
            let (incarnation, sent) = (1, Time(sequence * 50_000));
            let heartbeat = Heartbeat {
                incarnation,
                sequence,
                sent,
                leading,
                leader,
                next: Slot::FIRST,
                can_lead: true,
                ..Heartbeat::default()
            };
            Message::Election(ElectionMessage::Heartbeat(heartbeat))
        };
        let led = Some(ballot);
        campaigns(Time(50_000), Input::Message(leader, heartbeat(1, led, led)));
        // Node n2 hears the leader for 90 s, then no node hears it for 30 s.
        let mut campaigned = [false; 2];
        for sequence in 2..2400 {
            let now = Time(sequence * 50_000);
            let is_silent = sequence >= 1800;
            let heartbeats =
                Input::Message(other, heartbeat(sequence, None, led.filter(|_| !is_silent)));
            campaigned[usize::from(is_silent)] |=
                campaigns(now, heartbeats) | campaigns(now, Input::Timeout);
        }
        match campaigned {
            [true, _] => return Err("it campaigns although a quorum hears the leader".to_owned()),
            [false, false] => {
                return Err("it does not campaign although no node hears the leader".to_owned());
            }
            [false, true] => {}
        }
    }
    Ok(())
}
