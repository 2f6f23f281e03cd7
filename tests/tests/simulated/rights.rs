//! The members of a private chat room change under faults, on complete nodes in virtual time.
//!
//! The checker uses neither the rule nor the state of the chat. It derives the members from the
//! commands that have run, and compares them with what the callers have received.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chat::machine::topic_filters;
use chat::{Answer, ChatCommand, ChatEvent, ChatService, Line, Query, Span};
use paxos_actors::{OnDisk, ServiceRefusal};
use paxos_core::{
    Access, AccessContext, Context, Encoding, Position, Random, ReadLevel, Slot, StateMachine,
    TopicFilter,
};
use paxos_net::{ClientError, ClientOf, WatchError};
use paxos_sqlite::{QueryContext, SqlReader, SqlService, SqlStore, SqlTransaction, params};
use paxos_tests::short_or_full;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

const ROOM: &str = "plans";
const OWNER: &str = "client/ada";

/// The first calls over QUIC. The second calls within a node, as an HTTP request does.
const GUESTS: [&str; 2] = ["client/bob", "user/eve"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Door {
    Command,
    Linearizable,
    Lease,
    Stale,
    Watch,
    PrefixWatch,
}

const READS: [(Door, ReadLevel); 3] = [
    (Door::Linearizable, ReadLevel::Linearizable),
    (Door::Lease, ReadLevel::Lease),
    (Door::Stale, ReadLevel::Stale),
];

const DOORS: usize = 6;

/// The slot of a command and its index there. It also names the state before that command.
type Place = (Slot, u32);

/// A command that has run, or an answer or event that has arrived.
#[derive(Debug)]
struct Use {
    door: Door,
    caller: String,
    /// The first and the last state in which a node can have allowed it.
    states: [Place; 2],
}

#[derive(Default)]
struct Journal {
    /// The planted fault: a removal takes effect this number of commands too late.
    delay: u64,
    commands: BTreeMap<Place, ChatCommand>,
    uses: Vec<Use>,
    denials: BTreeSet<(Door, String)>,
}

thread_local! {
    /// All nodes and clients of a run share the thread of the test.
    static JOURNAL: RefCell<Journal> = RefCell::default();
}

impl Journal {
    /// The state after the newest command that any node has run.
    fn newest() -> Option<Place> {
        JOURNAL.with_borrow(|journal| Some((journal.commands.last_key_value()?.0.0.next(), 0)))
    }

    fn note_use(door: Door, caller: &str, states: [Place; 2]) {
        JOURNAL.with_borrow_mut(|journal| {
            journal.uses.push(Use { door, caller: caller.into(), states })
        });
    }

    fn note_error(door: Door, caller: &str, error: &ClientError) {
        if matches!(error, ClientError::Denied) {
            JOURNAL.with_borrow_mut(|journal| journal.denials.insert((door, caller.into())));
        }
    }

    fn violations(&self) -> Vec<&Use> {
        self.uses.iter().filter(|usage| usage.caller != OWNER && !self.has_right(usage)).collect()
    }

    fn has_right(&self, Use { caller, states: [first, last], .. }: &Use) -> bool {
        let grants = |(_, command): (&Place, &ChatCommand)| match command {
            ChatCommand::Invite { member, .. } if member == caller => Some(true),
            ChatCommand::Remove { member, .. } if member == caller => Some(false),
            _ => None,
        };
        // A stale read can see the state before the first command, in which the name is free.
        self.commands.range(..*first).next().is_none()
            || self.commands.range(..*first).rev().find_map(grants) == Some(true)
            || self.commands.range(*first..*last).filter_map(grants).any(|granted| granted)
    }
}

/// The chat, which also writes each command that runs into the journal.
#[derive(Default, Serialize, Deserialize)]
struct Audited {
    chat: ChatService,
    /// For the planted fault: how many further commands each removed member keeps its right.
    removed: BTreeMap<String, u64>,
}

impl StateMachine for Audited {
    const NAME: &'static str = "service";
    const ENCODING: Encoding = Encoding::Compact;
    const VERSION: u32 = ChatService::VERSION;
    type Command = ChatCommand;
    type Reply = ();
    type Query = Query;
    type Answer = Answer;

    fn allows(&self, caller: AccessContext<'_>, access: Access<'_, ChatCommand, Query>) -> bool {
        self.chat.allows(caller, access) || self.removed.get(caller.identity) > Some(&0)
    }

    fn apply(&mut self, context: &mut Context<'_>, command: ChatCommand) {
        let place = (context.slot, context.index);
        Journal::note_use(Door::Command, context.identity, [place; 2]);
        JOURNAL.with_borrow_mut(|journal| journal.commands.insert(place, command.clone()));
        self.removed.values_mut().for_each(|left| *left = left.saturating_sub(1));
        if let ChatCommand::Remove { member, .. } = &command {
            self.removed.insert(member.clone(), JOURNAL.with_borrow(|journal| journal.delay));
        }
        self.chat.apply(context, command).unwrap();
    }

    fn query(&self, query: Query) -> Answer {
        self.chat.query(query)
    }
}

/// Keeps [`Audited`] in one row, so the rule sees the state of the reader that the store gives it.
struct AuditedRow;

type OnSqlite = OnDisk<SqlStore<AuditedRow>>;

impl AuditedRow {
    fn load(sql: &SqlReader<'_>) -> Result<Audited, ServiceRefusal> {
        let rows: Vec<Vec<u8>> = sql.query("SELECT state FROM chat", &[], |row| row.get(0))?;
        Ok(rows.first().map(|bytes| postcard::from_bytes(bytes).unwrap()).unwrap_or_default())
    }
}

impl SqlService for AuditedRow {
    const NAME: &'static str = "audited";
    const VERSION: u32 = Audited::VERSION;
    const ENCODING: Encoding = Audited::ENCODING;
    type Command = ChatCommand;
    type Reply = ();
    type Query = Query;
    type Answer = Answer;

    fn migrate(sql: &SqlTransaction<'_>, _: u32) -> Result<(), ServiceRefusal> {
        sql.execute("CREATE TABLE IF NOT EXISTS chat (id INTEGER PRIMARY KEY, state BLOB)", &[])?;
        Ok(())
    }

    fn allows(
        sql: &SqlReader<'_>,
        caller: AccessContext<'_>,
        access: Access<'_, ChatCommand, Query>,
    ) -> Result<bool, ServiceRefusal> {
        Ok(Self::load(sql)?.allows(caller, access))
    }

    fn apply(
        sql: &SqlTransaction<'_>,
        context: &mut Context<'_>,
        command: ChatCommand,
    ) -> Result<(), ServiceRefusal> {
        let mut state = Self::load(sql)?;
        state.apply(context, command);
        let bytes = postcard::to_allocvec(&state).unwrap();
        sql.execute("REPLACE INTO chat VALUES (1, ?)", params![bytes])?;
        Ok(())
    }

    fn query(
        sql: &SqlReader<'_>,
        _: &QueryContext,
        query: Query,
    ) -> Result<Answer, ServiceRefusal> {
        Ok(Self::load(sql)?.query(query))
    }
}

/// The audited chat on any store.
trait AuditedChat: StateMachine<Command = ChatCommand, Query = Query> {}

impl AuditedChat for Audited {}
impl AuditedChat for OnSqlite {}

fn say() -> ChatCommand {
    ChatCommand::Say { room: ROOM.into(), lines: vec![Line { said_at: 0, text: "hi".into() }] }
}

async fn own(client: &ClientOf<impl AuditedChat>, random: &mut Random) {
    let (room, member) = (ROOM.to_owned(), random.pick(GUESTS).unwrap().to_owned());
    let command = match Journal::newest().map(|_| random.below(4)) {
        None | Some(0) => ChatCommand::Invite { room, member },
        Some(1) => ChatCommand::Remove { room, member },
        Some(_) => say(),
    };
    assert!(!matches!(client.execute(&command).await, Err(ClientError::Denied)));
}

async fn call(guest: &str, client: &ClientOf<impl AuditedChat>, random: &mut Random) {
    let Some(before) = Journal::newest() else { return };
    let Some(&(door, level)) = READS.get(random.below(4) as usize) else {
        if let Err(error) = client.execute(&say()).await {
            Journal::note_error(Door::Command, guest, &error);
        }
        return;
    };
    let query = Query::History { room: ROOM.into(), span: Span::Before(u64::MAX), limit: 1 };
    match client.read(&query, level).await {
        Ok(read) => {
            let state = (read.source.next, 0);
            assert!(door == Door::Stale || state >= before, "{door:?} has used old rights");
            Journal::note_use(door, guest, [state; 2]);
        }
        Err(error) => Journal::note_error(door, guest, &error),
    }
}

async fn watch(guest: &str, client: &ClientOf<impl AuditedChat>, random: &mut Random) {
    let Some((start, _)) = Journal::newest() else { return };
    let (door, topics) = match random.below(4) {
        0 => (Door::PrefixWatch, vec![TopicFilter::Prefix("room/".into())]),
        _ => (Door::Watch, topic_filters(ROOM)),
    };
    let mut events = client.watch::<ChatEvent>(topics, Position::start_of(start));
    let (end, mut is_running) = (Instant::now() + Duration::from_millis(1500), false);
    while let Ok(Some(event)) = timeout_at(end, events.next()).await {
        match event {
            Ok(event) => {
                is_running = true;
                let states = [(event.position.slot.next(), 0), Journal::newest().unwrap()];
                Journal::note_use(door, guest, states);
            }
            Err(WatchError::Failed(error)) if is_running => {
                Journal::note_error(door, guest, &error)
            }
            Err(_) => {}
        }
    }
}

fn run<S: AuditedChat>(seed: u64, delay: u64) -> Journal {
    JOURNAL.set(Journal { delay, ..Journal::default() });
    let mut cluster = paxos_testkit::cluster::<S>().caller_as(OWNER, own);
    for guest in GUESTS {
        cluster = cluster
            .caller_as(guest, async move |client, random| call(guest, client, random).await)
            .caller_as(guest, async move |client, random| watch(guest, client, random).await);
    }
    cluster.seeds([seed]).run();
    JOURNAL.take()
}

/// Checks at least this number of seeds. Continues until each guest was allowed and denied at each
/// door, and has lost a running watch. A watch of a prefix is never denied: it skips events.
fn check_seeds<S: AuditedChat>(count: u64) {
    let (mut allowed, mut denied) = (BTreeSet::new(), BTreeSet::new());
    for seed in 0..count + 20 {
        let journal = run::<S>(seed, 0);
        assert!(journal.violations().is_empty(), "seed {seed}: {:?}", journal.violations());
        let uses = journal.uses.into_iter().filter(|usage| usage.caller != OWNER);
        allowed.extend(uses.map(|usage| (usage.door, usage.caller)));
        denied.extend(journal.denials);
        let expected = [DOORS, DOORS - 1].map(|doors| doors * GUESTS.len());
        if seed + 1 >= count && [allowed.len(), denied.len()] == expected {
            return;
        }
    }
    panic!("the runs have only allowed {allowed:?} and denied {denied:?}");
}

#[test]
fn no_caller_is_served_in_a_state_in_which_it_lacks_the_right() {
    check_seeds::<Audited>(short_or_full(1, 2));
}

#[test]
#[ignore = "slow"]
fn rights_hold_on_a_ready_store() {
    check_seeds::<OnSqlite>(1);
    let finds_fault = (0..20).any(|seed| !run::<OnSqlite>(seed, 2).violations().is_empty());
    assert!(finds_fault, "the checker has missed a late revocation");
}

#[test]
#[ignore = "slow"]
fn rights_hold_in_10_seeds() {
    check_seeds::<Audited>(10);
}

#[test]
#[ignore = "slow"]
fn the_checker_finds_a_late_revocation_at_every_door() {
    let mut doors = BTreeSet::new();
    let is_complete = (0..20).any(|seed| {
        doors.extend(run::<Audited>(seed, 2).violations().iter().map(|it| it.door));
        doors.len() == DOORS
    });
    assert!(is_complete, "it has found only {doors:?}");
}
