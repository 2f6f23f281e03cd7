//! The steps by which a host gets a life, and by which a cluster opens.
//!
//! The leader refuses a rejoin while the present life sends heartbeats. Those can be lost, so the
//! model omits that refusal.

use paxos_core::internal::{formed_membership, is_forming};

use super::search::Search;
use super::state::{CLONE, ClusterIndex, Data, Host, Life, Process, State, Step};
use super::{FormationBug, FormationRule};

impl Search {
    pub(super) fn joining_steps(&self, state: &State, steps: &mut Vec<Step>) {
        for host in (0..self.bounds.hosts).chain([CLONE]) {
            match state.hosts[host].process {
                Process::Asking(cluster) if self.has_quorum(state, cluster) => {
                    steps.push(Step::GetLife { host });
                }
                Process::Granted(_) => steps.push(Step::Format { host }),
                Process::Waiting | Process::Running(Life { is_former: true, .. }) => {
                    let clusters = state.cluster_indexes();
                    let clusters = clusters.filter(|index| self.may_rejoin(state, host, *index));
                    steps.extend(clusters.map(|cluster| Step::WriteClusterFile { host, cluster }));
                }
                Process::Asking(_) | Process::Running(_) => {}
            }
        }
        for index in state.cluster_indexes() {
            let cluster = state.cluster(index);
            if !self.with_membership(cluster, is_forming) || !self.has_quorum(state, index) {
                continue;
            }
            let learner = (cluster.founder + 1 + cluster.caught_up) % self.bounds.hosts;
            if learner == cluster.founder {
                steps.push(Step::PromoteAll { cluster: index });
            } else if state.hosts[learner].process == Process::Running(Life::present(index)) {
                steps.push(Step::SeeState { cluster: index });
            }
        }
    }

    pub(super) fn write_cluster_file(&self, state: &mut State, host: usize, cluster: ClusterIndex) {
        let skips_rejoin = self.has(FormationBug::PeersFormatFirstLives)
            && state.hosts[host].folder.is_empty()
            && host != state.cluster(cluster).founder
            && !self.has_opened(state.cluster(cluster));
        let host = &mut state.hosts[host];
        host.folder.cluster_file = Some(cluster);
        host.process = if skips_rejoin {
            Process::Granted(Life::present(cluster))
        } else {
            Process::Asking(cluster)
        };
    }

    pub(super) fn get_life(&self, state: &mut State, host: usize) -> Option<()> {
        let Process::Asking(cluster) = state.hosts[host].process else { return None };
        state.check(FormationRule::NoLifeForClone, host != CLONE);
        let hidden = self.is_late(host).then_some(&mut state.hidden);
        for folder in [&mut state.hosts[host].folder].into_iter().chain(hidden) {
            if let Some(Data::Intact(life)) = &mut folder.data
                && life.cluster == cluster
            {
                life.is_former = true;
            }
        }
        state.hosts[host].process = Process::Granted(Life::present(cluster));
        Some(())
    }

    /// The host moves aside all files that its data directory has by now.
    pub(super) fn format(&self, state: &mut State, host: usize) -> Option<()> {
        let Process::Granted(life) = state.hosts[host].process else { return None };
        let has_directory = self.is_late(host) && state.hidden.life() == Some(life);
        state.check(FormationRule::OneDirectoryPerLife, !has_directory);
        state.hosts[host] = Host::running(life);
        Some(())
    }

    pub(super) fn promote_all(&self, state: &mut State, index: ClusterIndex) {
        let mut data = self.listed(state).iter().filter_map(|host| host.folder.data);
        let abandons_data = data.any(|data| self.has_opened(state.cluster(data.cluster())));
        // No host can tell that a volume with data will appear.
        let is_excused = self.bounds.late_host.is_some();
        state.check(FormationRule::NoDataIsAbandoned, !abandons_data || is_excused);

        let formed = self.with_membership(state.cluster(index), formed_membership);
        let cluster = &mut state.clusters[usize::from(index)];
        cluster.membership = self.intern(formed.expect("a majority is a valid quorum"));
        cluster.caught_up = 0;
    }

    fn may_rejoin(&self, state: &State, host: usize, cluster: ClusterIndex) -> bool {
        let folder = state.hosts[host].folder;
        let needs_life = folder.life().is_none_or(|life| life.is_former);
        let names_other = folder.cluster_file.is_some_and(|named| named != cluster);
        // Any running member dials and proves its cluster, even without a quorum.
        let is_proved = self.listed(state).iter().enumerate().any(|(other, peer)| {
            other != host
                && matches!(peer.process, Process::Running(life) if life.cluster == cluster)
        });
        let is_dialled = host != CLONE || self.has(FormationBug::RejoinWithoutDial);
        needs_life && !names_other && is_proved && is_dialled && !state.has_order(host)
    }
}
