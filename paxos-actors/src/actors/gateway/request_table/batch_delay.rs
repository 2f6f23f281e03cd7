//! Delays a small batch while the thread of the node still reads further commands.
//!
//! A batch of any size costs each node a sync, packets and several wake-ups. The delay counts turns
//! of the scheduler, not time. The turns of an idle thread take microseconds, so commands wait only
//! while the processor is the limit.

/// The delay ends after this many turns without a new command. A packet passes several tasks, and
/// the first turn may only send replies.
const QUIET_TURNS: usize = 3;

/// The delay ends after this many turns in any case.
const TURNS_MAX: usize = 16;

/// A batch with this many commands or bytes is not delayed.
const ENOUGH_COMMANDS: usize = 128;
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
            .take(ENOUGH_COMMANDS)
            .fold((0, 0), |(commands, bytes), size| (commands + 1, bytes + size));
        if commands > self.commands {
            self.quiet_turns = 0;
        }
        self.commands = commands;
        let holds = self.expects_more
            && (1..ENOUGH_COMMANDS).contains(&commands)
            && bytes < ENOUGH_BYTES
            && self.turns < TURNS_MAX
            && self.quiet_turns < QUIET_TURNS;
        if !holds {
            let expects_more = if commands == 0 { self.expects_more } else { commands > 1 };
            *self = BatchDelay { expects_more, ..BatchDelay::default() };
        }
        holds
    }

    /// Whether [`BatchDelay::end_turn`] must be called.
    pub(super) fn needs_turn(&self) -> bool {
        self.commands > 0 && self.turns < TURNS_MAX
    }

    pub(super) fn end_turn(&mut self) {
        self.turns += usize::from(self.commands > 0);
        self.quiet_turns += 1;
    }
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    /// The turns for which a batch waits. `commands` returns their number in each turn.
    fn turns(delay: &mut BatchDelay, size: usize, commands: fn(usize) -> usize) -> usize {
        let mut turn = 0;
        while delay.holds(repeat_n(size, commands(turn))) {
            assert!(delay.needs_turn());
            delay.end_turn();
            turn += 1;
        }
        assert!(!delay.needs_turn());
        turn
    }

    #[test]
    fn only_small_batches_of_several_clients_wait_for_a_limited_number_of_turns() {
        let delay = &mut BatchDelay::default();
        assert_eq!(turns(delay, 1, |_| 2), 0);
        assert_eq!(turns(delay, 1, |turn| turn + 1), TURNS_MAX);
        assert_eq!(turns(delay, 1, |_| ENOUGH_COMMANDS), 0);
        assert_eq!(turns(delay, ENOUGH_BYTES / 2, |_| 2), 0);
        assert_eq!(turns(delay, 1, |_| 0), 0);
        assert_eq!(turns(delay, 1, |_| 1), QUIET_TURNS);
        assert_eq!(turns(delay, 1, |_| 1), 0, "the client is alone");
    }

    #[test]
    fn the_turns_end_if_the_node_stops_proposing() {
        let mut delay = BatchDelay { expects_more: true, ..BatchDelay::default() };
        assert!(delay.holds(repeat_n(1, 2)));
        (0..TURNS_MAX).for_each(|_| delay.end_turn());
        assert!(!delay.needs_turn());
    }
}
