use super::*;
use crate::cluster::membership::MemberRole;
use crate::encoding::survey::ContentHash;
use crate::protocol::digests::LogDigest;
use crate::protocol::effect::Input;

const SECOND: Duration = Duration::from_secs(1);
const PROGRAM: u64 = 1;

/// Replicas that exchange their reports once a second. A state is a letter.
struct Replicas {
    membership: Membership,
    running: BTreeMap<NodeId, StateComparison>,
    effects: Vec<(u64, UpkeepEffect)>,
    now: Time,
    next: Slot,
}

impl Replicas {
    fn voters(count: u64) -> Self {
        Self::with(count, &[])
    }

    fn with(voters: u64, others: &[MemberRole]) -> Self {
        let addresses = (1..=voters).map(|id| (NodeId(id), format!("h{id}:1")));
        let mut membership = Membership::of_voters(addresses).unwrap();
        for (index, role) in others.iter().enumerate() {
            membership = membership.added(*role, format!("other{index}:1")).unwrap();
        }
        let nodes = Vec::from_iter(membership.replicas());
        let mut replicas = Replicas {
            membership,
            running: BTreeMap::new(),
            effects: Vec::new(),
            now: Time(0),
            next: Slot(10),
        };
        for NodeId(node) in nodes {
            replicas.start(node, PROGRAM, None);
        }
        replicas
    }

    fn start(&mut self, node: u64, program: u64, stored: Option<OpenDifference>) {
        let mut replica =
            StateComparison::new(NodeId(node), self.now.0, program, self.next, stored);
        replica.set_members(&self.membership);
        self.running.insert(NodeId(node), replica);
    }

    /// Returns what the node has stored.
    fn crash(&mut self, node: u64) -> Option<OpenDifference> {
        self.running.remove(&NodeId(node)).unwrap().own.difference
    }

    fn node(&mut self, node: u64) -> &mut StateComparison {
        self.running.get_mut(&NodeId(node)).unwrap()
    }

    fn input(&mut self, node: u64, input: ComparisonInput) {
        let now = self.now;
        self.node(node).on_input(now, input);
    }

    /// Runs a slot, after which node 1 has the first state, and so on. `-` is no digest.
    fn hash(&mut self, states: &str) {
        self.next = self.next.next();
        for (node, state) in (1..).zip(states.bytes()).filter(|(_, state)| *state != b'-') {
            self.hash_at(node, state, 0, Duration::ZERO);
        }
    }

    fn hash_at(&mut self, node: u64, state: u8, values: u64, took: Duration) {
        let log = LogDigest { next: self.next, values, replies: ContentHash::default() };
        let digest = LiveDigest::of_export(log, ContentHash::of(state.into()));
        self.input(node, ComparisonInput::Began(Slot(self.next.0 - 1)));
        self.input(node, ComparisonInput::Digest(digest, took));
    }

    fn pass(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.now = self.now.after(SECOND);
            let reports =
                Vec::from_iter(self.running.iter().map(|(id, node)| (*id, node.report())));
            for (id, node) in &mut self.running {
                let mut out = Vec::new();
                for (from, report) in reports.iter().filter(|(from, _)| from != id) {
                    node.on_report(self.now, *from, report.clone());
                    node.update(self.now, &mut out);
                }
                node.update(self.now, &mut out);
                self.effects.extend(out.into_iter().map(|effect| (id.0, effect)));
            }
        }
    }

    /// An operator's command runs for this time.
    fn keep(&mut self, node: u64, from: u64, seconds: u32) {
        for _ in 0..seconds {
            self.input(node, ComparisonInput::Keep(Slot(from)));
            self.pass(1);
        }
    }

    fn restore(&mut self, node: u64) {
        let next = self.next;
        self.node(node).on_applied(Some(next), next, &mut Vec::new());
    }

    fn save(&mut self, node: u64) {
        self.input(node, ComparisonInput::Saved(self.next));
    }

    fn stopped(&self) -> Vec<u64> {
        let stopped = self.running.values().filter(|node| node.status(self.now, true).has_stopped);
        stopped.map(|node| node.me.0).collect()
    }

    fn nodes_with(&self, is_wanted: impl Fn(&UpkeepEffect) -> bool) -> Vec<u64> {
        let effects = self.effects.iter().filter(|(_, effect)| is_wanted(effect));
        let mut nodes = Vec::from_iter(effects.map(|(node, _)| *node));
        nodes.dedup();
        nodes
    }

    fn ever_stopped(&self) -> Vec<u64> {
        self.nodes_with(|effect| matches!(effect, UpkeepEffect::Difference(Some(_))))
    }

    fn paused(&self) -> Vec<u64> {
        self.nodes_with(|effect| matches!(effect, UpkeepEffect::Pause(true)))
    }

    fn progress(&mut self, kept: u64) -> Vec<KeepProgress> {
        let now = self.now;
        self.node(kept).keep_progress(now).unwrap().1.into_values().collect()
    }

    /// Whether node 1 would propose a comparison as the leader.
    fn proposes(&mut self) -> bool {
        self.pass(2);
        let now = self.now;
        self.node(1).propose(now).is_some()
    }
}

#[test]
fn only_the_group_that_alone_ranks_first_serves() {
    use MemberRole::{ReadReplica, Witness};
    let cases: [(u64, &[MemberRole], &str, &[u64]); 9] = [
        (3, &[], "aaa", &[]),
        (3, &[], "aba", &[2]),
        (3, &[], "abc", &[1, 2, 3]),
        (2, &[Witness], "ab", &[1, 2]),
        (4, &[], "aabb", &[1, 2, 3, 4]),
        (5, &[], "aabcd", &[3, 4, 5]),
        (1, &[ReadReplica, ReadReplica], "abb", &[2, 3]),
        (2, &[ReadReplica], "abb", &[1]),
        (1, &[], "a", &[]),
    ];
    for (voters, others, states, stopped) in cases {
        let mut replicas = Replicas::with(voters, others);
        replicas.hash(states);
        replicas.pass(1);
        assert_eq!(replicas.stopped(), stopped, "{states}");
        replicas.pass(10);
        assert_eq!(replicas.stopped(), stopped, "{states}, later");
        assert_eq!(replicas.ever_stopped(), stopped, "{states}, in between");
    }
}

#[test]
fn a_tie_waits_for_a_missing_report_and_ends_when_the_third_replica_confirms_one() {
    let mut replicas = Replicas::voters(3);
    replicas.crash(3);
    replicas.hash("ab");
    replicas.pass(3);
    assert_eq!(replicas.stopped(), [0; 0]);
    replicas.pass(1);
    assert_eq!(replicas.stopped(), [1, 2]);

    replicas.hash("ab");
    replicas.start(3, PROGRAM, None);
    replicas.pass(1);
    assert!(replicas.proposes(), "the third replica has no digest of a common slot");
    replicas.hash("aba");
    replicas.pass(1);
    assert_eq!(replicas.stopped(), [2]);
    assert!(!replicas.proposes());
}

#[test]
fn a_slow_hash_gets_more_time() {
    let mut replicas = Replicas::voters(3);
    replicas.hash("");
    replicas.hash_at(1, b'a', 0, 10 * SECOND);
    replicas.hash_at(2, b'b', 0, 10 * SECOND);
    replicas.pass(12);
    replicas.hash_at(3, b'a', 0, 22 * SECOND);
    replicas.pass(1);
    assert_eq!(replicas.ever_stopped(), [2]);
}

#[test]
fn a_slot_that_only_two_replicas_have_hashed_stops_no_correct_one() {
    let mut replicas = Replicas::voters(3);
    for _ in 0..20 {
        replicas.hash("aba");
        replicas.hash("ab-");
        replicas.pass(1);
    }
    assert_eq!(replicas.ever_stopped(), [2]);
}

#[test]
fn silence_neither_stops_a_replica_nor_lets_one_resume() {
    let mut replicas = Replicas::voters(5);
    replicas.hash("aaabb");
    replicas.pass(2);
    let stored = replicas.crash(5);
    replicas.crash(1);
    replicas.crash(2);
    replicas.start(5, PROGRAM, stored);
    replicas.hash("--abb");
    replicas.pass(10);
    assert_eq!(replicas.stopped(), [4, 5]);
    replicas.crash(3);
    replicas.hash("---bb");
    replicas.pass(10);
    assert_eq!(replicas.stopped(), [4, 5]);
}

#[test]
fn other_programs_and_other_values_prove_nothing() {
    let mut replicas = Replicas::voters(3);
    replicas.start(2, PROGRAM + 1, None);
    replicas.hash("ab");
    replicas.hash_at(3, b'c', 1, Duration::ZERO);
    replicas.pass(10);
    assert_eq!(replicas.ever_stopped(), [0; 0]);
    replicas.node(1).on_alarm(NodeId(2), Slot(11));
    assert!(!replicas.proposes());
}

#[test]
fn a_restarted_replica_stays_stopped_until_a_later_state_agrees() {
    let mut replicas = Replicas::voters(3);
    replicas.hash("aaa");
    replicas.hash("aba");
    replicas.pass(1);
    let stored = replicas.crash(2);
    // It has lost the end of its log.
    replicas.next = Slot(11);
    replicas.start(2, PROGRAM, stored);
    replicas.hash_at(2, b'a', 0, Duration::ZERO);
    replicas.pass(5);
    assert_eq!(replicas.stopped(), [2]);

    replicas.next = Slot(12);
    replicas.hash("ccc");
    replicas.pass(1);
    assert_eq!(replicas.stopped(), [0; 0]);
}

#[test]
fn one_comparison_serves_all_alarms_before_it() {
    let mut replicas = Replicas::voters(3);
    assert!(!replicas.proposes());
    replicas.node(2).on_alarm(NodeId(3), Slot(9));
    replicas.node(3).on_alarm(NodeId(2), Slot(10));
    assert!(replicas.proposes());
    assert!(replicas.proposes(), "a proposal may be lost");
    replicas.hash("aa-");
    assert!(!replicas.proposes());
    replicas.node(3).on_applied(None, Slot(12), &mut Vec::new());
    replicas.input(3, ComparisonInput::Missed);
    assert!(replicas.proposes());
}

#[test]
fn a_kept_state_replaces_the_others_and_serves_only_after_they_have_stopped() {
    use KeepProgress::{Agrees, Comparing, Copying, Saving};
    let mut replicas = Replicas::voters(3);
    replicas.hash("abb");
    replicas.pass(2);
    replicas.keep(1, 11, 2);
    assert_eq!((replicas.stopped(), replicas.paused()), (vec![1], vec![]));

    replicas.hash("abb");
    replicas.keep(1, 11, 1);
    assert_eq!((replicas.stopped(), replicas.paused()), (vec![1, 2, 3], vec![2, 3]));
    for node in [2, 3] {
        replicas.input(node, ComparisonInput::Paused(Slot(12)));
    }
    // The operator's command may end now.
    replicas.pass(10);
    assert_eq!(replicas.stopped(), [2, 3]);
    assert_eq!(replicas.progress(1), [Saving, Copying, Copying]);
    assert!(replicas.proposes(), "the snapshot needs a later slot");

    replicas.effects.clear();
    replicas.hash("a");
    replicas.keep(1, 11, 2);
    assert_eq!(replicas.nodes_with(|effect| matches!(effect, UpkeepEffect::TakeSnapshot)), [1]);
    let fetch = Input::FetchKeptState(Some((NodeId(1), Slot(13))));
    let is_fetch = |effect: &_| matches!(effect, UpkeepEffect::Roles(input) if *input == fetch);
    assert_eq!(replicas.nodes_with(is_fetch)[..2], [2, 3]);
    replicas.save(1);
    replicas.restore(2);
    replicas.restore(3);
    replicas.keep(1, 11, 2);
    assert_eq!(replicas.progress(1), [Agrees, Comparing, Comparing]);
    replicas.hash("aaa");
    replicas.keep(1, 11, 2);
    assert_eq!(replicas.progress(1), [Agrees; 3]);

    // The order has ended, so the node has no privilege.
    replicas.pass(4);
    replicas.effects.clear();
    replicas.hash("cdd");
    replicas.pass(5);
    assert_eq!((replicas.stopped(), replicas.paused()), (vec![1], vec![]));
}

#[test]
fn replicas_that_agree_complete_an_order_only_when_they_have_saved_their_states() {
    use KeepProgress::{Agrees, Saving};
    let is_save = |effect: &_| matches!(effect, UpkeepEffect::SaveLiveState);
    let mut replicas = Replicas::voters(2);
    replicas.keep(1, 10, 1);
    replicas.hash("aa");
    replicas.keep(1, 10, 2);
    assert_eq!(replicas.nodes_with(is_save), [2, 1]);
    assert_eq!(replicas.progress(1), [Saving; 2]);

    replicas.save(1);
    replicas.effects.clear();
    replicas.keep(1, 10, 3);
    assert_eq!(replicas.nodes_with(is_save), [2], "the request is repeated");
    assert_eq!(replicas.progress(1), [Agrees, Saving]);
    let now = replicas.now;
    assert!(replicas.node(2).status(now, true).is_disputed());

    replicas.save(2);
    replicas.keep(1, 10, 1);
    assert_eq!(replicas.progress(1), [Agrees; 2]);
    assert!(!replicas.node(2).status(now, true).is_disputed());
}

#[test]
fn a_replica_copies_once_for_each_order() {
    use KeepProgress::{Agrees, DiffersAgain, Incomparable, Silent};
    let mut replicas = Replicas::voters(4);
    replicas.start(3, PROGRAM + 1, None);
    replicas.crash(4);
    replicas.keep(1, 10, 1);
    replicas.hash("abc");
    replicas.keep(1, 10, 1);
    replicas.input(2, ComparisonInput::Paused(Slot(11)));
    replicas.hash("a");
    replicas.keep(1, 10, 3);
    replicas.save(1);
    replicas.restore(2);
    replicas.effects.clear();
    replicas.hash("def");
    replicas.keep(1, 10, 3);
    assert_eq!(replicas.progress(1), [Agrees, DiffersAgain, Incomparable, Silent]);
    assert_eq!((replicas.stopped(), replicas.paused()), (vec![2], vec![]));
}

#[test]
fn a_later_order_ends_an_earlier_one_and_its_copies() {
    let mut replicas = Replicas::voters(2);
    replicas.keep(1, 10, 1);
    replicas.hash("ab");
    replicas.keep(1, 10, 1);
    replicas.input(2, ComparisonInput::Paused(Slot(11)));
    replicas.keep(2, 11, 2);
    assert_eq!(replicas.nodes_with(|effect| matches!(effect, UpkeepEffect::Pause(false))), [2]);
    assert_eq!(replicas.node(1).own.order, None);
    replicas.hash("ab");
    replicas.keep(2, 11, 1);
    replicas.input(1, ComparisonInput::Paused(Slot(12)));
    replicas.keep(2, 11, 2);
    assert_eq!((replicas.stopped(), replicas.paused()), (vec![1], vec![2, 1]));
}

#[test]
fn a_copy_survives_a_silent_source_and_a_second_command_for_the_same_node() {
    let mut replicas = Replicas::voters(2);
    replicas.keep(1, 10, 1);
    replicas.hash("ab");
    replicas.keep(1, 10, 1);
    replicas.input(2, ComparisonInput::Paused(Slot(11)));
    replicas.hash("a");
    replicas.keep(1, 10, 3);
    replicas.effects.clear();

    let source = replicas.running.remove(&NodeId(1)).unwrap();
    replicas.pass(10);
    replicas.running.insert(NodeId(1), source);
    replicas.keep(1, 12, 3);
    let fetch = Input::FetchKeptState(Some((NodeId(1), Slot(12))));
    let is_other = |effect: &_| !matches!(effect, UpkeepEffect::Roles(input) if *input == fetch);
    assert_eq!(replicas.nodes_with(is_other), [0; 0]);
}

#[test]
fn no_replica_of_a_kept_minority_serves_before_the_majority_has_stopped() {
    let mut replicas = Replicas::voters(5);
    replicas.hash("aaabb");
    replicas.pass(2);
    replicas.keep(4, 11, 1);
    replicas.hash("---bb");
    replicas.keep(4, 11, 3);
    assert_eq!(replicas.stopped(), [4, 5]);
    replicas.hash("aaabb");
    replicas.keep(4, 11, 1);
    for node in 1..=3 {
        replicas.input(node, ComparisonInput::Paused(Slot(13)));
    }
    replicas.keep(4, 11, 3);
    assert_eq!(replicas.stopped(), [1, 2, 3]);
}

#[test]
fn an_order_does_not_overwrite_replicas_that_differ_only_after_they_have_agreed() {
    let mut replicas = Replicas::voters(3);
    replicas.keep(1, 10, 1);
    replicas.hash("aaa");
    for node in 1..=3 {
        replicas.save(node);
    }
    replicas.keep(1, 10, 3);
    assert_eq!(replicas.progress(1), [KeepProgress::Agrees; 3]);
    replicas.hash("bcc");
    replicas.keep(1, 10, 3);
    assert_eq!((replicas.ever_stopped(), replicas.paused()), (vec![1], vec![]));
    assert_eq!(replicas.progress(1), [KeepProgress::DiffersAgain; 3]);
}

#[test]
fn another_order_within_a_sequence_stops_nothing_and_is_replaced_by_a_kept_state() {
    let mut replicas = Replicas::voters(2);
    let hash_sequences = |replicas: &mut Replicas| {
        replicas.hash("");
        let log = LogDigest { next: replicas.next, values: 0, replies: ContentHash::default() };
        for (node, sequence) in [(1, vec![1, 2]), (2, vec![2, 1])] {
            let digest = LiveDigest::of_export(log, ContentHash::of_value(&sequence).unwrap());
            replicas.input(node, ComparisonInput::Digest(digest, Duration::ZERO));
        }
    };
    hash_sequences(&mut replicas);
    replicas.pass(5);
    assert_eq!(replicas.ever_stopped(), [0; 0]);
    replicas.keep(1, 11, 1);
    hash_sequences(&mut replicas);
    replicas.keep(1, 11, 1);
    assert_eq!(replicas.paused(), [2]);
}
