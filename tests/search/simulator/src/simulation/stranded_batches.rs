//! Batches that wait in the log of a failed leader beyond every lifetime. Their commands are
//! repeated at its successor, their keys or sessions expire, and then the old leader returns.

use std::time::Duration;

use bytes::Bytes;
use paxos_core::internal::{
    ClusterEntry, CommandBasis, Commands, Operation, Outcome, ReadMemo, RecordedRead,
};
use paxos_core::{
    Envelope, FrameworkVersion, IdempotencyKey, KeyLimits, KeyLimitsChange, LocalMessage, NodeId,
    Proposal, ReadLevel, Slot,
};
use paxos_machines::partitions::{Shape, cut_links};

use super::late_faults::SESSIONS_MAX;
use super::quiet_hours::{HOUR, SKIPPED_MAX};
use super::world::World;

const IDENTITY: &str = "client/stranded";

/// Ends the keys of the route.
const AFTER_READ: &str = " after a read";

/// What the route reads.
const QUERY: &[u8] = b"sum";

/// No step waits longer.
// Excluded: a step that does not complete in time. The next one follows anyway, and progress is
// checked after the last one.
const STEP_MAX: Duration = Duration::from_secs(15);

/// An addition to the sum.
fn command() -> Bytes {
    postcard::to_stdvec(&1u64).expect("plain data always encodes").into()
}

fn with_key(key: &str) -> Operation {
    Operation::RunOnce { key: IdempotencyKey::new(key, &command()), command: command() }
}

/// A route reads, and then adds. Its repeats differ in the read, the command or both.
fn attempts_of_route(key: &str) -> [Operation; 4] {
    let key = IdempotencyKey::new(&format!("{key}{AFTER_READ}"), b"");
    [(1u8, 1u64), (2, 2), (2, 1), (1, 2)].map(|(answer, amount)| {
        let mut basis = CommandBasis::default();
        let read = RecordedRead {
            number: basis.begin(),
            answer: Bytes::from(vec![answer]),
            level: ReadLevel::Linearizable,
            next: Slot(0),
            behind_ms: None,
        };
        basis.complete(read.number, &read.answer);
        let mut memo = ReadMemo::default();
        memo.record(QUERY, &read);
        let key = memo.attach_to(&key, basis).expect("the memo has a read");
        let command = postcard::to_stdvec(&amount).expect("plain data always encodes");
        Operation::RunOnce { key, command: Bytes::from(command) }
    })
}

impl World<'_> {
    pub(super) fn strand_batches(&mut self) -> Result<(), String> {
        // Excluded: stranded batches in a cluster that needs its leader. Without a successor, no
        // other value can take the slots before the batches.
        let old = self.wait_for(STEP_MAX, Self::serving_leader)?;
        let Some(old) = old.filter(|leader| self.can_lose(*leader)) else { return Ok(()) };
        let in_session = self.next_command_in_a_session();
        self.strand_at(old, in_session.clone())?;

        if let Some((leader, (identity, operation))) =
            self.wait_for(STEP_MAX, Self::serving_leader)?.zip(in_session)
        {
            self.propose(leader, &identity, vec![operation])?;
        }
        self.run_with_key("last")?;
        self.let_lifetimes_pass()?;
        self.run_with_key("later")?;

        self.bring_back(old)?;
        self.run_for(Duration::from_secs(2) + self.plan.membership.lease)?;
        if let Some(leader) = self.wait_for(STEP_MAX, Self::only_leader)? {
            self.transfer_to(leader, Some(old));
        }
        self.counts.strandings += 1;
        self.run_for(Duration::from_secs(3))
    }

    /// After a batch with attempts of the route, a node must have the read of the first one.
    pub(super) fn check_memos(
        &self,
        node: NodeId,
        batch: &[u8],
        outcomes: &[Outcome],
    ) -> Result<(), String> {
        let Some(running) = self.running.get(&node) else { return Ok(()) };
        let Some(commands) = Commands::<&[u8]>::decode(batch) else { return Ok(()) };
        for (entry, outcome) in commands.entries.iter().zip(outcomes) {
            if let Operation::RunOnce { key, .. } = &entry.operation
                && key.text().ends_with(AFTER_READ)
                && matches!(outcome, Outcome::Replied(_))
            {
                let key = IdempotencyKey::new(key.text(), b"");
                let stored =
                    running.replica().query_for(IDENTITY, self.now, &ReadMemo::lookup(&key));
                let read = ReadMemo::from_answer(&key, &stored.unwrap_or_default()).take(QUERY);
                if read.as_ref().is_none_or(|read| read.answer[..] != [1]) {
                    return Err(format!("keys: {node:?} replays {read:?} for {key:?}"));
                }
            }
        }
        Ok(())
    }

    /// The only leader, once it has applied its first batch. Until then it may refuse commands.
    pub(super) fn serving_leader(&self) -> Option<NodeId> {
        self.only_leader().filter(|node| self.running[node].upkeep.status().first_batch.is_some())
    }

    /// The command that the first client would send next, with its identity.
    fn next_command_in_a_session(&mut self) -> Option<(String, Operation)> {
        let client = self.clients.first()?;
        let session = client.session?;
        let sequence = client.sequence + 1;
        let identity = client.identity();
        self.keys.follow(session, sequence);
        Some((identity, Operation::Run { session, sequence, command: command() }))
    }

    /// Fills the window of an isolated leader, and stops it.
    pub(super) fn strand_at(
        &mut self,
        leader: NodeId,
        in_session: Option<(String, Operation)>,
    ) -> Result<(), String> {
        let mut nodes: Vec<_> = self.hosts.keys().copied().collect();
        nodes.sort_by_key(|node| *node != leader);
        let partition = self.random.draw();
        self.partitions.insert(partition, cut_links(Shape::Isolated, &nodes));
        // The last two commands must get a slot.
        let window = self.plan.slots_in_flight();
        let keyed = |key: &str| (IDENTITY.to_owned(), with_key(key));
        let others = (2..window).map(|number| keyed(&number.to_string()));
        for (identity, operation) in others.chain(in_session).chain([keyed("last")]) {
            self.propose(leader, &identity, vec![operation])?;
            self.run_for(Duration::from_millis(1))?;
        }
        self.run_for(2 * self.plan.sync)?;
        self.take_down(leader);
        self.partitions.remove(&partition);
        Ok(())
    }

    fn run_with_key(&mut self, key: &str) -> Result<(), String> {
        let Some(leader) = self.wait_for(STEP_MAX, Self::serving_leader)? else { return Ok(()) };
        let mut operations = vec![with_key(key)];
        if self.running[&leader].replica().framework_version() >= FrameworkVersion::V4 {
            operations.extend(attempts_of_route(key));
        }
        self.propose(leader, IDENTITY, operations)?;
        self.wait_for(STEP_MAX, |world| world.keys.has_run(IDENTITY, key).then_some(())).map(drop)
    }

    /// Lets the keys expire by a lowered limit or by their hour, or ends the sessions.
    fn let_lifetimes_pass(&mut self) -> Result<(), String> {
        let idle_leader = |world: &Self| world.only_leader().filter(|_| world.is_idle());
        let Some(leader) = self.wait_for(STEP_MAX, idle_leader)? else { return Ok(()) };
        match self.random.below(4) {
            0 => {
                let lifetime = *KeyLimits::LIFETIMES.start();
                let mut change = KeyLimitsChange::default();
                change.lifetime = Some(lifetime);
                let proposal = Proposal::Commands(ClusterEntry::KeyLimits(change).encode());
                self.send(Envelope::local(leader, LocalMessage::Propose { ticket: 0, proposal }))?;
                return self.run_for(lifetime);
            }
            1 if self.quiet_hours.skipped <= SKIPPED_MAX => self.advance_all_clocks(HOUR),
            2 if self.plan.membership.sessions.max == SESSIONS_MAX => {
                self.propose(leader, IDENTITY, vec![Operation::Open; SESSIONS_MAX as usize])?;
            }
            _ => self.advance_all_clocks(self.plan.membership.sessions.idle + HOUR),
        }
        Ok(())
    }
}
