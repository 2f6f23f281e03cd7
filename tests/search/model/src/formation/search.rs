//! Runs the search: it applies each step, and checks the rules and the goals in each state.

use std::time::Instant;

use paxos_core::internal::refuses_clients;
use paxos_core::{Configurations, Membership, Slot};
use stateright::{Checker, Expectation, HasDiscoveries, Model, Property};

use super::state::{Cluster, ClusterIndex, Host, Life, Process, State, Step};
use super::{FormationBug, FormationRule, FormationSearch};
use crate::interner::Interner;
use crate::verdict::{Verdict, Violation};

const ALL_RULES: &str = "all rules hold";
const REPETITION_SERVES: &str = "a cluster serves after the first command has failed";
const SECOND_SERVES: &str = "a second cluster serves after the loss of the first";
const FORMER_REJOINS: &str = "a host whose volume has a former life gets a new one";

impl FormationSearch {
    /// Searches all histories within the bounds, or up to the first violation.
    pub fn search(self, bug: Option<FormationBug>) -> Verdict {
        let began = Instant::now();
        let search = Search { bounds: self, bug, memberships: Interner::new() };
        let checker = search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let mut discoveries = checker.discoveries();
        let violation = discoveries.remove(ALL_RULES).map(|path| {
            let rule =
                checker.model().violated(path.last_state()).map_or(ALL_RULES, FormationRule::name);
            let trace = path.into_actions().into_iter().map(|step| format!("{step:?}"));
            Violation { rule, trace: trace.collect() }
        });
        let properties = checker.model().properties().into_iter();
        let goals = properties.filter(|property| property.expectation == Expectation::Sometimes);
        let goals = goals.map(|goal| goal.name);
        Verdict {
            states: checker.unique_state_count(),
            transitions: checker.state_count(),
            depth: checker.max_depth(),
            took: began.elapsed(),
            violation,
            unreached: goals.filter(|goal| !discoveries.contains_key(goal)).collect(),
        }
    }
}

pub(super) struct Search {
    pub(super) bounds: FormationSearch,
    bug: Option<FormationBug>,
    memberships: Interner<Configurations>,
}

impl Search {
    pub(super) fn has(&self, bug: FormationBug) -> bool {
        self.bug == Some(bug)
    }

    pub(super) fn is_late(&self, host: usize) -> bool {
        self.bounds.late_host == Some(host)
    }

    pub(super) fn listed<'a>(&self, state: &'a State) -> &'a [Host] {
        &state.hosts[..self.bounds.hosts]
    }

    pub(super) fn intern(&self, membership: Membership) -> u32 {
        self.memberships.id(Configurations::genesis(membership))
    }

    pub(super) fn with_membership<T>(
        &self,
        cluster: &Cluster,
        read: impl FnOnce(&Membership) -> T,
    ) -> T {
        read(&self.memberships.at(cluster.membership).newest().1)
    }

    pub(super) fn has_opened(&self, cluster: &Cluster) -> bool {
        !refuses_clients(&self.memberships.at(cluster.membership), Slot::FIRST)
    }

    pub(super) fn has_quorum(&self, state: &State, index: ClusterIndex) -> bool {
        let cluster = state.cluster(index);
        let hosts = self.bounds.hosts;
        let member = Process::Running(Life::present(index));
        let running = (0..hosts).filter(|host| state.hosts[*host].process == member);
        let running: Vec<_> = running.map(|host| cluster.node_of(host, hosts)).collect();
        self.with_membership(cluster, |membership| membership.quorums.is_phase2(&running))
    }

    fn serves(&self, state: &State, index: ClusterIndex) -> bool {
        let is_open = self.has(FormationBug::NoGate) || self.has_opened(state.cluster(index));
        is_open && self.has_quorum(state, index)
    }

    fn violated(&self, state: &State) -> Option<FormationRule> {
        if state.violated.is_some() {
            return state.violated;
        }
        let mut serving = 0;
        for index in state.cluster_indexes().filter(|index| self.serves(state, *index)) {
            serving += 1;
            let voters = self.with_membership(state.cluster(index), |membership| {
                membership.quorums.acceptors().count()
            });
            if voters < self.bounds.hosts {
                return Some(FormationRule::ServesOnlyWhenFormed);
            }
        }
        (serving > 1).then_some(FormationRule::OneClusterServes)
    }
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        // The checker continues for a while after a violation, and would report a longer trace.
        if state.violated.is_some() {
            return;
        }
        self.founding_steps(state, steps);
        self.joining_steps(state, steps);
        self.fault_steps(state, steps);
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut next = last.clone();
        let state = &mut next;
        match step {
            Step::TakeOrder { command, host } => self.take_order(state, command, host)?,
            Step::Upload { command } => state.commands[command].order.as_mut()?.is_uploaded = true,
            Step::AnswerEmpty { command } => self.answer_empty(state, command)?,
            Step::Publish { command } => self.publish(state, command)?,
            Step::WriteClusterFile { host, cluster } => {
                self.write_cluster_file(state, host, cluster);
            }
            Step::GetLife { host } => self.get_life(state, host)?,
            Step::Format { host } => self.format(state, host)?,
            Step::SeeState { cluster } => state.clusters[usize::from(cluster)].caught_up += 1,
            Step::PromoteAll { cluster } => self.promote_all(state, cluster),
            Step::CommandDies { command } => state.commands[command].disconnect(),
            Step::Restart { host } => self.restart(state, host),
            Step::LoseDisk { host } => self.lose_disk(state, host),
            Step::DamageDisk { host } => self.damage_disk(state, host)?,
            Step::StartWithoutVolume { host } => self.start_without_volume(state, host),
            Step::MountVolume { host } => Self::mount_volume(state, host),
        }
        if state == last {
            return None;
        }
        self.note_empty_moment(state);
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ALL_RULES, |search: &Self, state| search.violated(state).is_none()),
            Property::sometimes(REPETITION_SERVES, |search: &Self, state: &State| {
                let [first, second] = &state.commands;
                !first.has_founded && second.has_founded && search.serves(state, 0)
            }),
            Property::sometimes(SECOND_SERVES, |search: &Self, state: &State| {
                state.clusters.len() > 1 && search.serves(state, 1)
            }),
        ];
        if self.bounds.late_host.is_some() {
            properties.push(Property::sometimes(FORMER_REJOINS, |_, state: &State| {
                let has_former =
                    |host: &Host| host.folder.life().is_some_and(|life| life.is_former);
                let is_granted = |host: &Host| matches!(host.process, Process::Granted(_));
                !state.is_volume_missing
                    && state.hidden.life().is_some()
                    && state.hosts.iter().any(|host| has_former(host) && is_granted(host))
            }));
        }
        properties
    }
}
