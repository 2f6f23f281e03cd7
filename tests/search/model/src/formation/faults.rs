//! The faults of commands, processes and disks.

use super::FormationBug;
use super::search::Search;
use super::state::{Data, Folder, Order, Process, State, Step};

impl Search {
    pub(super) fn fault_steps(&self, state: &State, steps: &mut Vec<Step>) {
        // The founder notices a dead command late. Until then, that command is only a silent one.
        for (command, run) in state.commands.iter().enumerate() {
            if run.is_connected {
                steps.push(Step::CommandDies { command });
            }
        }
        for (host, machine) in self.listed(state).iter().enumerate() {
            steps.push(Step::Restart { host });
            if !machine.folder.is_empty() {
                steps.push(Step::LoseDisk { host });
            }
            if self.bounds.has_damage && machine.folder.life().is_some() {
                steps.push(Step::DamageDisk { host });
            }
        }
        match self.bounds.late_host {
            Some(host) if state.is_volume_missing => steps.push(Step::MountVolume { host }),
            Some(host) => steps.push(Step::StartWithoutVolume { host }),
            None => {}
        }
    }

    /// This also stands for a refused rejoin or a lost answer: the host opens a new endpoint.
    pub(super) fn restart(&self, state: &mut State, host: usize) {
        let life = state.hosts[host].folder.life();
        state.hosts[host].process = life.map_or(Process::Waiting, Process::Running);
        for command in &mut state.commands {
            let Some(order) = &mut command.order else { continue };
            if order.founder == host {
                let stored = Order { founder: host, ..Order::default() };
                command.disconnect();
                command.order = self.has(FormationBug::StoredOrder).then_some(stored);
            } else if !self.has(FormationBug::StoredNonce) {
                order.nonces[host].draw();
            }
        }
    }

    pub(super) fn lose_disk(&self, state: &mut State, host: usize) {
        state.hosts[host].folder = Folder::default();
        state.has_lost_disk = true;
        self.restart(state, host);
    }

    /// The cluster file is lost too. It would only add an objection, and prevent rejoins.
    pub(super) fn damage_disk(&self, state: &mut State, host: usize) -> Option<()> {
        let folder = &mut state.hosts[host].folder;
        *folder = Folder { cluster_file: None, data: Some(Data::Damaged(folder.life()?.cluster)) };
        self.restart(state, host);
        Some(())
    }

    /// The host sees its mount point, with the files that it has written there before.
    pub(super) fn start_without_volume(&self, state: &mut State, host: usize) {
        std::mem::swap(&mut state.hosts[host].folder, &mut state.hidden);
        state.is_volume_missing = true;
        state.has_lost_disk = true;
        self.restart(state, host);
    }

    /// The process continues, with its nonce and its open files.
    pub(super) fn mount_volume(state: &mut State, host: usize) {
        std::mem::swap(&mut state.hosts[host].folder, &mut state.hidden);
        state.is_volume_missing = false;
        // The volume hides the staging folder, so the publication would fail.
        for command in &mut state.commands {
            if command
                .order
                .as_ref()
                .is_some_and(|order| order.founder == host && order.is_uploaded)
            {
                command.disconnect();
            }
        }
    }
}
