//! The states, steps and rules of the search. Host 0 is the founder.

use std::time::Instant;

use paxos_core::internal::{
    FoundingRounds, formed_membership, founding_membership, refuses_clients, works_without_listed,
};
use paxos_core::{Configurations, MemberRole, Membership, NodeId, Slot};
use stateright::{Checker, HasDiscoveries, Model, Property};

use super::{FormationBug, FormationRule, FormationSearch};
use crate::interner::Interner;
use crate::verdict::{Verdict, Violation};

const ALL_RULES: &str = "all rules hold";
const SECOND_SERVES: &str = "a second cluster serves after the loss of the first";

const HOSTS_MAX: usize = 5;
const CLUSTERS_MAX: usize = 2;

/// While the founder remembers answers, each peer draws at most this many further nonces.
const NONCES_MAX: u8 = 2;

impl FormationSearch {
    /// Searches all histories within the bounds, or up to the first violation.
    pub fn search(self, bug: Option<FormationBug>) -> Verdict {
        let began = Instant::now();
        let search = Search { bounds: self, bug, memberships: Interner::new() };
        let checker = search.checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join();
        let violation = checker.discovery(ALL_RULES).map(|path| {
            let rule =
                checker.model().violated(path.last_state()).map_or(ALL_RULES, FormationRule::name);
            let trace = path.into_actions().into_iter().map(|step| format!("{step:?}"));
            Violation { rule, trace: trace.collect() }
        });
        Verdict {
            states: checker.unique_state_count(),
            transitions: checker.state_count(),
            depth: checker.max_depth(),
            took: began.elapsed(),
            violation,
            unreached: checker.discovery(SECOND_SERVES).map_or(vec![SECOND_SERVES], |_| Vec::new()),
        }
    }
}

struct Search {
    bounds: FormationSearch,
    bug: Option<FormationBug>,
    memberships: Interner<Configurations>,
}

/// The numbers are indexes of clusters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Disk {
    #[default]
    Empty,
    /// The node has a life, and has yet to format it.
    Granted(u8),
    Data(u8),
    Damaged(u8),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Cluster {
    membership: u32,
    /// The founder has seen the state on this many learners, in their order.
    caught_up: u8,
    /// The hosts that have formatted their first life.
    first_lives: [bool; HOSTS_MAX],
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct State {
    disks: [Disk; HOSTS_MAX],
    clusters: Vec<Cluster>,
    questions: Questions,
    /// A rule that the last step has violated.
    violated: Option<FormationRule>,
}

/// What the founder has asked. Nonces count from its first question, because it knows no older one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Questions {
    nonces: [u8; HOSTS_MAX],
    rounds: FoundingRounds,
    /// The answers of the present round.
    round: Vec<u64>,
    has_begun: bool,
    is_confirmed: bool,
    /// Whether all listed peers were empty at one moment since the first question.
    were_all_empty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// The next peer of the round answers that it is empty.
    Answer,
    FounderRestarts,
    Found,
    GetLife {
        host: usize,
        cluster: u8,
    },
    Format {
        host: usize,
    },
    /// Only with [`FormationBug::PeersFormatFirstLives`].
    FormatFirstLife {
        host: usize,
        cluster: u8,
    },
    SeeState {
        cluster: u8,
    },
    PromoteAll {
        cluster: u8,
    },
    PromoteFurther {
        host: usize,
        cluster: u8,
    },
    LoseDisk {
        host: usize,
    },
    DamageDisk {
        host: usize,
    },
    /// The host starts from a copy of its disk, which was made while it first waited.
    StartFromCopy {
        host: usize,
    },
}

impl Search {
    fn has(&self, bug: FormationBug) -> bool {
        self.bug == Some(bug)
    }

    fn intern(&self, membership: Membership) -> u32 {
        self.memberships.id(Configurations::genesis(membership))
    }

    fn with_membership<T>(&self, cluster: &Cluster, read: impl FnOnce(&Membership) -> T) -> T {
        read(&self.memberships.at(cluster.membership).newest().1)
    }

    fn has_opened(&self, cluster: &Cluster) -> bool {
        !refuses_clients(&self.memberships.at(cluster.membership), Slot::FIRST)
    }

    fn has_quorum(&self, state: &State, index: u8) -> bool {
        let cluster = &state.clusters[usize::from(index)];
        let holders = (0..self.bounds.hosts).filter(|host| state.disks[*host] == Disk::Data(index));
        let holders: Vec<_> = holders.map(id_of).collect();
        self.with_membership(cluster, |membership| membership.quorums.is_phase2(&holders))
    }

    fn serves(&self, state: &State, index: u8) -> bool {
        let is_open =
            self.has(FormationBug::NoGate) || self.has_opened(&state.clusters[usize::from(index)]);
        is_open && self.has_quorum(state, index)
    }

    fn violated(&self, state: &State) -> Option<FormationRule> {
        let indexes = 0..state.clusters.len() as u8;
        let serving: Vec<_> = indexes.filter(|index| self.serves(state, *index)).collect();
        let lacks_voter = |index: &u8| {
            self.with_membership(&state.clusters[usize::from(*index)], |membership| {
                (0..self.bounds.listed).any(|host| !membership.quorums.contains(id_of(host)))
            })
        };
        let of_serving = (serving.len() > 1).then_some(FormationRule::OneClusterServes);
        let of_voters =
            serving.iter().any(lacks_voter).then_some(FormationRule::ServesOnlyWhenFormed);
        state.violated.or(of_serving).or(of_voters)
    }

    fn answers_empty(&self, disk: Disk) -> bool {
        disk == Disk::Empty
            || (matches!(disk, Disk::Damaged(_)) && self.has(FormationBug::DamagedIsEmpty))
    }

    /// The number of peers that the founder asks.
    fn asked(&self) -> usize {
        let listed = self.bounds.listed;
        if self.has(FormationBug::MajoritySuffices) { listed / 2 } else { listed - 1 }
    }

    fn answer(&self, state: &mut State) -> Option<()> {
        let questions = &mut state.questions;
        questions.has_begun = true;
        if questions.round.len() < self.asked() {
            let host = 1 + questions.round.len();
            self.answers_empty(state.disks[host]).then_some(())?;
            questions.round.push(questions.nonces[host].into());
        }
        if questions.round.len() == self.asked() {
            let round = std::mem::take(&mut questions.round);
            questions.is_confirmed =
                questions.rounds.confirm(round) || self.has(FormationBug::OneRound);
        }
        Some(())
    }

    fn found(&self, state: &mut State) -> Option<()> {
        let voters = (0..self.bounds.listed).map(|host| (id_of(host), host.to_string()));
        let membership = founding_membership(&Membership::of_voters(voters).ok()?).ok()?;
        let index = state.clusters.len() as u8;
        let cluster = Cluster {
            membership: self.intern(membership),
            caught_up: 0,
            first_lives: [false; HOSTS_MAX],
        };
        state.clusters.push(cluster);
        state.disks[0] = Disk::Data(index);
        if !state.questions.were_all_empty {
            state.violated = Some(FormationRule::AllWereEmpty);
        }
        Some(())
    }

    /// The host has closed its endpoint to ask for a life.
    fn draw_nonce(state: &mut State, host: usize) -> Option<()> {
        let questions = &mut state.questions;
        if questions.has_begun && host > 0 {
            questions.nonces[host] += 1;
        }
        (questions.nonces[host] <= NONCES_MAX).then_some(())
    }

    fn promote_all(&self, state: &mut State, index: u8) -> Option<()> {
        let formed =
            self.with_membership(&state.clusters[usize::from(index)], formed_membership).ok()?;
        let is_abandoned = |disk: &Disk| match disk {
            Disk::Data(other) | Disk::Damaged(other) => {
                self.has_opened(&state.clusters[usize::from(*other)])
            }
            _ => false,
        };
        if state.disks[..self.bounds.listed].iter().any(is_abandoned) {
            state.violated = Some(FormationRule::NoDataIsAbandoned);
        }
        let cluster = &mut state.clusters[usize::from(index)];
        cluster.membership = self.intern(formed);
        cluster.caught_up = 0;
        Some(())
    }

    fn promote_further(&self, state: &mut State, host: usize, index: u8) -> Option<()> {
        let cluster = &mut state.clusters[usize::from(index)];
        let promoted = self.with_membership(cluster, |membership| {
            // The hosts join in their order, so that the ids are their numbers.
            let is_next = membership.next_id == id_of(host);
            is_next.then(|| membership.added(MemberRole::Voter, host.to_string()).ok())?
        })?;
        let is_listed =
            |address: &str| address.parse().is_ok_and(|host: usize| host < self.bounds.listed);
        let is_allowed =
            self.has(FormationBug::NoLimitOnVoters) || !works_without_listed(&promoted, is_listed);
        is_allowed.then(|| cluster.membership = self.intern(promoted))
    }

    fn steps_of_cluster(&self, state: &State, index: u8, steps: &mut Vec<Step>) {
        let cluster = &state.clusters[usize::from(index)];
        let has_opened = self.has_opened(cluster);
        let FormationSearch { hosts, listed, .. } = self.bounds;
        for host in 0..if has_opened { hosts } else { listed } {
            match state.disks[host] {
                Disk::Empty if self.has(FormationBug::PeersFormatFirstLives) && host > 0 => {
                    steps.push(Step::FormatFirstLife { host, cluster: index });
                }
                Disk::Empty | Disk::Damaged(_) => {
                    steps.push(Step::GetLife { host, cluster: index })
                }
                Disk::Data(own) if own == index && host >= listed => {
                    steps.push(Step::PromoteFurther { host, cluster: index });
                }
                _ => {}
            }
        }
        let next = 1 + usize::from(cluster.caught_up);
        if !has_opened && next == listed {
            steps.push(Step::PromoteAll { cluster: index });
        } else if !has_opened && state.disks[next] == Disk::Data(index) {
            steps.push(Step::SeeState { cluster: index });
        }
    }
}

impl Model for Search {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        vec![State::default()]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        if state.disks[0] == Disk::Empty && state.clusters.len() < CLUSTERS_MAX {
            steps.push(if state.questions.is_confirmed { Step::Found } else { Step::Answer });
            steps.push(Step::FounderRestarts);
        }
        for index in (0..state.clusters.len() as u8).filter(|index| self.has_quorum(state, *index))
        {
            self.steps_of_cluster(state, index, steps);
        }
        for host in 0..self.bounds.hosts {
            match state.disks[host] {
                Disk::Empty => continue,
                Disk::Granted(_) => steps.push(Step::Format { host }),
                Disk::Data(_) if host < self.bounds.listed => steps.push(Step::DamageDisk { host }),
                _ => {}
            }
            steps.extend([Step::LoseDisk { host }, Step::StartFromCopy { host }]);
        }
    }

    fn next_state(&self, last: &State, step: Step) -> Option<State> {
        let mut state = last.clone();
        match step {
            Step::Answer => self.answer(&mut state)?,
            Step::FounderRestarts => state.questions = Questions::default(),
            Step::Found => self.found(&mut state)?,
            Step::GetLife { host, cluster } => {
                Self::draw_nonce(&mut state, host)?;
                state.disks[host] = Disk::Granted(cluster);
            }
            Step::Format { host } => {
                let Disk::Granted(cluster) = state.disks[host] else { return None };
                state.disks[host] = Disk::Data(cluster);
            }
            Step::FormatFirstLife { host, cluster } => {
                state.disks[host] = Disk::Data(cluster);
                if std::mem::replace(
                    &mut state.clusters[usize::from(cluster)].first_lives[host],
                    true,
                ) {
                    state.violated = Some(FormationRule::OneDirectoryPerLife);
                }
            }
            Step::SeeState { cluster } => state.clusters[usize::from(cluster)].caught_up += 1,
            Step::PromoteAll { cluster } => self.promote_all(&mut state, cluster)?,
            Step::PromoteFurther { host, cluster } => {
                self.promote_further(&mut state, host, cluster)?
            }
            Step::LoseDisk { host } => state.disks[host] = Disk::Empty,
            Step::DamageDisk { host } => {
                let Disk::Data(cluster) = state.disks[host] else { return None };
                state.disks[host] = Disk::Damaged(cluster);
            }
            Step::StartFromCopy { host } => {
                state.disks[host] = Disk::Empty;
                if self.has(FormationBug::StoredNonce) {
                    state.questions.nonces[host] = 0;
                }
            }
        }
        if state.disks[0] != Disk::Empty {
            state.questions = Questions::default();
        }
        let are_all_empty =
            state.disks[..self.bounds.listed].iter().all(|disk| *disk == Disk::Empty);
        state.questions.were_all_empty |= state.questions.has_begun && are_all_empty;
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ALL_RULES, |search: &Self, state| search.violated(state).is_none()),
            Property::sometimes(SECOND_SERVES, |search: &Self, state: &State| {
                state.clusters.len() == CLUSTERS_MAX && search.serves(state, 1)
            }),
        ]
    }
}

fn id_of(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}
