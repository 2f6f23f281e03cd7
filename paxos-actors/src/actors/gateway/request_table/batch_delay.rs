//! Delays a small batch while the thread of the node still reads further commands.
//!
//! A batch costs each node a sync, packets and several wake-ups, whatever its size. The delay counts
//! turns of the scheduler, not time. The turns of an idle thread take microseconds, so commands
//! wait only while the processor is the limit.

use paxos_net::parameter;

/// A batch with this many bytes is not delayed.
const ENOUGH_BYTES: usize = 32 << 10;

/// Decides whether the waiting commands are proposed now.
#[derive(Debug, Default)]
pub(super) struct BatchDelay {
    /// The number of commands that are delayed.
    commands: usize,
    /// The turns since the first of them arrived, and since the last one.
    turns: usize,
    quiet_turns: usize,
    /// Whether the last batch had several commands. A single client is never delayed.
    expects_more: bool,
}

impl BatchDelay {
    /// Whether commands of these sizes wait for a further turn.
    pub(super) fn holds(&mut self, sizes: impl Iterator<Item = usize>) -> bool {
        let (commands, bytes) = sizes
            .take(parameter!("enough", 128))
            .fold((0, 0), |(commands, bytes), size| (commands + 1, bytes + size));
        if commands > self.commands {
            self.quiet_turns = 0;
        }
        self.commands = commands;
        let holds = self.expects_more
            && (1..parameter!("enough", 128)).contains(&commands)
            && bytes < ENOUGH_BYTES
            && self.turns < parameter!("turns", 16)
            && self.quiet_turns < parameter!("quiet", 3);
        if !holds {
            let expects_more = if commands == 0 { self.expects_more } else { commands > 1 };
            *self = BatchDelay { expects_more, ..BatchDelay::default() };
        }
        holds
    }

    /// Whether [`BatchDelay::end_turn`] must be called.
    pub(super) fn needs_turn(&self) -> bool {
        self.commands > 0 && self.turns < parameter!("turns", 16)
    }

    pub(super) fn end_turn(&mut self) {
        self.turns += usize::from(self.commands > 0);
        self.quiet_turns += 1;
    }
}
