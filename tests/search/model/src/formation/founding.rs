//! The steps from an order to the publication of the founder's directory.
//!
//! The questions of the command, pins, and the objection to a member that answers only prevent
//! steps. The model omits them, so no rule depends on them.

use paxos_core::internal::founding_membership;
use paxos_core::{Membership, NodeId};

use super::search::Search;
use super::state::{Cluster, ClusterIndex, Data, Host, Life, Order, Process, State, Step};
use super::{FormationBug, FormationRule};

impl Search {
    pub(super) fn founding_steps(&self, state: &State, steps: &mut Vec<Step>) {
        for (command, run) in state.commands.iter().enumerate() {
            match &run.order {
                Some(order) if order.is_confirmed => steps.push(Step::Publish { command }),
                Some(order) if order.is_uploaded => steps.push(Step::AnswerEmpty { command }),
                Some(_) => steps.push(Step::Upload { command }),
                None if run.has_begun && !self.has(FormationBug::RepeatedOrder) => {}
                None => {
                    let is_free = self.has(FormationBug::FreeChoiceOfFounder);
                    let founders = if is_free { self.bounds.hosts } else { 1 };
                    steps.extend((0..founders).map(|host| Step::TakeOrder { command, host }));
                }
            }
            // The commands are alike, so they may as well begin in their order.
            if !run.has_begun {
                break;
            }
        }
    }

    /// A refused order changes nothing, so it is no step.
    pub(super) fn take_order(&self, state: &mut State, command: usize, host: usize) -> Option<()> {
        if state.has_order(host) || self.objects(state.hosts[host]) {
            return None;
        }
        let command = &mut state.commands[command];
        command.has_begun = true;
        command.is_connected = true;
        command.order = Some(Order { founder: host, ..Order::default() });
        Some(())
    }

    /// The next host of the round answers that it is empty. Any other answer is no step.
    pub(super) fn answer_empty(&self, state: &mut State, command: usize) -> Option<()> {
        let hosts = self.bounds.hosts;
        let order = state.commands[command].order.as_mut()?;
        let host = (order.founder + 1 + order.round.len()) % hosts;
        if self.objects(state.hosts[host]) {
            return None;
        }
        order.round.push(order.nonces[host].answer());

        let asked = if self.has(FormationBug::MajoritySuffices) { hosts / 2 } else { hosts - 1 };
        if order.round.len() < asked {
            return Some(());
        }
        // The founder's volume may have appeared since it took the order.
        if self.objects(state.hosts[order.founder])
            && !self.has(FormationBug::FounderChecksItselfOnce)
        {
            return None;
        }
        let round = std::mem::take(&mut order.round);
        order.is_confirmed = order.rounds.confirm(round) || self.has(FormationBug::OneRound);
        Some(())
    }

    pub(super) fn publish(&self, state: &mut State, command: usize) -> Option<()> {
        let run = state.commands[command].clone();
        let order = run.order?;
        state.check(FormationRule::NoClusterWithoutOrder, run.is_connected);
        state.check(FormationRule::OneClusterPerOrder, !run.has_founded);
        state.check(FormationRule::AllWereEmpty, order.were_all_empty);
        let is_first = state.clusters.is_empty();
        state.check(FormationRule::OneClusterWithoutLoss, is_first || state.has_lost_disk);

        let voters = (1..=self.bounds.hosts as u64).map(|node| (NodeId(node), format!("h{node}")));
        let voters = Membership::of_voters(voters).expect("the list is valid");
        let first = founding_membership(&voters).expect("all members are voters");
        let index = state.clusters.len() as ClusterIndex;
        let membership = self.intern(first);
        state.clusters.push(Cluster { founder: order.founder, membership, caught_up: 0 });
        state.hosts[order.founder] = Host::running(Life::present(index));
        state.commands[command].has_founded = true;
        state.commands[command].disconnect();
        Some(())
    }

    pub(super) fn note_empty_moment(&self, state: &mut State) {
        let are_all_empty = self.listed(state).iter().all(|host| host.folder.is_empty());
        for order in state.commands.iter_mut().filter_map(|command| command.order.as_mut()) {
            order.were_all_empty |= order.is_uploaded && are_all_empty;
        }
    }

    fn objects(&self, host: Host) -> bool {
        let has_data = match host.folder.data {
            Some(Data::Intact(_)) => true,
            Some(Data::Damaged(_)) => !self.has(FormationBug::DamagedIsEmpty),
            None => false,
        };
        let has_cluster_file =
            host.folder.cluster_file.is_some() && !self.has(FormationBug::ClusterFileIsEmpty);
        host.process != Process::Waiting || has_data || has_cluster_file
    }
}
