//! Bugs in elections and leadership transfers.

use paxos_core::internal::{DiskCondition, ElectionMessage, Heartbeat};
use paxos_core::{
    Ballot, Configurations, Election, ElectionOptions, ElectionPolicy, Input, LocalMessage,
    Message, NodeId, ProposerMessage, Role, RoleKind, Slot, Time,
};
use serde_json::json;

use super::Detection::{Scenario, Seeds};
use super::lone_leader::{BALLOT, ME, three_voters};
use super::plans::{frequent_faults, with_frequent};
use super::role_bugs::{edit, ignoring, proposers, roles, sent};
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
            let plan = plan.of_voters(5).with_policy(&ElectionPolicy::Fixed);
            let mut plan = with_frequent(plan, FaultKind::DiskLost);
            // A restart or a closed port would end the trust in a lost leader without the detector.
            plan.faults.retain(|kind, _| *kind == FaultKind::DiskLost);
            Plan { closed_ports: false, ..plan }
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
        bug: || {
            ignoring(RoleKind::Election, |message| {
                matches!(message, LocalMessage::MissingSlots { .. })
            })
        },
    },
    Canary {
        id: "leads-with-a-stalled-disk",
        property: Property::Progress,
        rule: "a leader with a stalled disk transfers leadership",
        source: "B19",
        detected_by: Scenario(a_disk_of_the_leader_stalls),
        bug: || {
            ignoring(RoleKind::Election, |message| {
                matches!(message, LocalMessage::DiskCondition { .. })
            })
        },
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
    sent(|message| {
        if let Message::Election(ElectionMessage::Heartbeat(heartbeat)) = message {
            heartbeat.next = Slot::FIRST;
        }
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

fn drops_an_early_ready() -> Box<dyn PlantedBug> {
    roles(|context, role, input, out| match (&*role, &input) {
        (
            AnyRole::Election(election),
            Input::Message(_, Message::Local(LocalMessage::Ready { ballot })),
        ) if election.leader() != Some(*ballot) => {}
        _ => role.handle(context.now, input, out),
    })
}

/// The election role of node 1 of three, with a planted bug.
struct Elector<'a> {
    election: Election,
    bug: &'a mut dyn PlantedBug,
}

impl<'a> Elector<'a> {
    fn new(bug: &'a mut dyn PlantedBug, options: ElectionOptions) -> Self {
        let genesis = three_voters();
        bug.on_start(&genesis);
        let members = Configurations::genesis(genesis);
        Elector { election: Election::new(ME, 1, options, members, 1, Time(0)), bug }
    }

    /// Handles an input. Returns whether the role sends this message to its proposer.
    fn sends(&mut self, message: &str, now: Time, input: Input) -> bool {
        let role = &mut AnyRole::Election(&mut self.election);
        let mut out = Vec::new();
        self.bug.handle(ME, role, now, input, &mut out);
        out.iter().any(|effect| effect.to_string().starts_with(&format!("n1 -> n1 {message}")))
    }
}

fn local(message: LocalMessage) -> Input {
    Input::Message(ME, Message::Local(message))
}

/// The heartbeat of a peer that can lead. It is sent every 50 ms.
fn heartbeat(from: u64, sequence: u64, rest: Heartbeat) -> Input {
    let sent = Time(sequence * 50_000);
    let heartbeat = Heartbeat { incarnation: 1, sequence, sent, can_lead: true, ..rest };
    Input::Message(NodeId(from), Message::Election(ElectionMessage::Heartbeat(heartbeat)))
}

/// The disk of a leader stalls while it hears two followers that can lead.
fn a_disk_of_the_leader_stalls(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let mut node = Elector::new(bug, ElectionOptions::default());
    let inputs = [
        local(LocalMessage::Elected { ballot: BALLOT }),
        heartbeat(2, 1, Heartbeat::default()),
        heartbeat(3, 1, Heartbeat::default()),
        local(LocalMessage::DiskCondition { condition: DiskCondition::Stalled }),
    ];
    let transfers = inputs.into_iter().any(|input| node.sends("pause", Time(1), input));
    transfers.then_some(()).ok_or_else(|| "the leader does not transfer leadership".to_owned())
}

/// There is no leader, and one node lacks slots that another has trimmed. It must campaign only
/// after it no longer hears that other node.
fn a_candidate_lacks_trimmed_slots(bug: &mut dyn PlantedBug) -> Result<(), String> {
    let mut node = Elector::new(bug, ElectionOptions::default());
    let mut campaigns = |now, input| node.sends("campaign", now, input);
    let at = |next| Heartbeat { next: Slot(next), ..Heartbeat::default() };
    let missing_slots = local(LocalMessage::MissingSlots { peer: NodeId(2), end: Slot(90) });
    let mut campaigned = [campaigns(Time(0), missing_slots), false];
    for sequence in 1..200 {
        let now = Time(sequence * 50_000);
        let is_silent = sequence >= 100;
        if !is_silent {
            campaigned[0] |= campaigns(now, heartbeat(2, sequence, at(99)));
        }
        campaigned[usize::from(is_silent)] |=
            campaigns(now, heartbeat(3, sequence, at(1))) | campaigns(now, Input::Timeout);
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
    let led = Some(Ballot { round: 1, node: NodeId(3), incarnation: 1 });
    let hears = |leader| Heartbeat { leader, next: Slot::FIRST, ..Heartbeat::default() };
    for policy in [ElectionPolicy::Heartbeat, ElectionPolicy::Fixed, ElectionPolicy::Phi] {
        let mut node = Elector::new(bug, ElectionOptions { policy, ..ElectionOptions::default() });
        let mut campaigns = |now, input| node.sends("campaign", now, input);
        campaigns(Time(50_000), heartbeat(3, 1, Heartbeat { leading: led, ..hears(led) }));
        // Node n2 hears the leader for 90 s, then no node hears it for 30 s.
        let mut campaigned = [false; 2];
        for sequence in 2..2400 {
            let now = Time(sequence * 50_000);
            let is_silent = sequence >= 1800;
            let heartbeat = heartbeat(2, sequence, hears(led.filter(|_| !is_silent)));
            campaigned[usize::from(is_silent)] |=
                campaigns(now, heartbeat) | campaigns(now, Input::Timeout);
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
