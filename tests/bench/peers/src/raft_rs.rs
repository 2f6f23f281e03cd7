//! Three nodes of raft-rs in memory, without a network or disks.

use std::time::Instant;

use anyhow::ensure;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::storage::MemStorage;
use raft::{Config, RawNode};

use crate::service::{self, Service};

struct Node {
    raft: RawNode<MemStorage>,
    service: Service,
}

/// Commands per second if this many clients send one command each, and all are committed together.
pub fn measure(clients: usize, commands: usize) -> anyhow::Result<f64> {
    let mut nodes = (1..=3).map(Node::new).collect::<Result<Vec<_>, _>>()?;
    nodes[0].raft.campaign()?;
    deliver(&mut nodes)?;
    let (start, rounds) = (Instant::now(), commands.div_ceil(clients));
    for round in 1..=rounds {
        let command = service::command();
        let entry =
            |client| Entry { data: service::entry(client, round, &command), ..Entry::default() };
        // One proposal with all entries becomes one message to each follower.
        nodes[0].raft.step(Message {
            msg_type: MessageType::MsgPropose,
            from: 1,
            entries: (0..clients).map(entry).collect(),
            ..Message::default()
        })?;
        deliver(&mut nodes)?;
        let committed = nodes[0].service.count();
        ensure!(committed == round * clients, "only {committed} were committed");
    }
    Ok((rounds * clients) as f64 / start.elapsed().as_secs_f64())
}

impl Node {
    fn new(id: u64) -> anyhow::Result<Self> {
        let config =
            Config { id, max_size_per_msg: 1 << 20, max_inflight_msgs: 256, ..Config::default() };
        let storage = MemStorage::new_with_conf_state((vec![1, 2, 3], vec![]));
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        Ok(Node { raft: RawNode::new(&config, storage, &logger)?, service: Service::default() })
    }

    /// Stores new entries, applies committed ones, and returns the messages to send.
    fn advance(&mut self) -> anyhow::Result<Vec<Message>> {
        let mut messages = Vec::new();
        while self.raft.has_ready() {
            let mut ready = self.raft.ready();
            messages.extend(ready.take_messages());
            self.apply(ready.take_committed_entries())?;
            let mut store = self.raft.mut_store().wl();
            store.append(ready.entries())?;
            if let Some(state) = ready.hs() {
                store.set_hardstate(state.clone());
            }
            drop(store);
            messages.extend(ready.take_persisted_messages());
            let mut light = self.raft.advance(ready);
            if let Some(commit) = light.commit_index() {
                self.raft.mut_store().wl().mut_hard_state().set_commit(commit);
            }
            messages.extend(light.take_messages());
            self.apply(light.take_committed_entries())?;
            self.raft.advance_apply();
        }
        Ok(messages)
    }

    fn apply(&mut self, entries: Vec<Entry>) -> anyhow::Result<()> {
        for entry in entries {
            // The first entry of a leader is empty.
            if !entry.data.is_empty() {
                self.service.apply(&entry.data)?;
            }
        }
        Ok(())
    }
}

/// Delivers messages until there are none.
fn deliver(nodes: &mut [Node]) -> anyhow::Result<()> {
    loop {
        let mut messages = Vec::new();
        for node in &mut *nodes {
            messages.extend(node.advance()?);
        }
        if messages.is_empty() {
            return Ok(());
        }
        for message in messages {
            nodes[message.to as usize - 1].raft.step(message)?;
        }
    }
}
