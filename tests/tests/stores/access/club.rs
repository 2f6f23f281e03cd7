//! One service on four kinds of store. Its replies and answers are the identity of the caller.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::path::Path;

use paxos_actors::database::{DatabaseReader, QueryContext, QueryLimits};
use paxos_actors::{
    Access, AccessContext, Context, DiskStateMachine, Encoding, ServiceRefusal, StateMachine, Time,
};
use paxos_kv::{KvConfig, KvReader, KvService, KvStore, KvTransaction, KvView};
use paxos_sqlite::{SqlReader, SqlService, SqlTransaction, params};
use serde::{Deserialize, Serialize};

type ClubAccess<'a> = Access<'a, Command, ()>;
type Refusable<T> = Result<T, ServiceRefusal>;

/// The members.
#[derive(Default, Serialize, Deserialize)]
pub struct Club(BTreeSet<String>);

/// A database whose reader does not apply the rule.
pub struct OwnDatabase(KvStore<Club>);

#[derive(Clone, Serialize, Deserialize)]
pub enum Command {
    Grant(String),
    Revoke(String),
    /// Publishes on `secret` and then on `news`.
    Post,
}

/// Version 1 has no rule.
fn rule(caller: AccessContext<'_>, access: ClubAccess<'_>, is_member: bool) -> bool {
    assert!(caller.identity != "user/panic", "a secret");
    match access {
        _ if caller.version == 1 => true,
        Access::Command(Command::Grant(_) | Command::Revoke(_)) => caller.identity == "app",
        Access::Watch(topics) if topics.text() == "secret" => false,
        _ => is_member,
    }
}

fn post(context: &mut Context<'_>) {
    let event = serde_json::json!({ "by": context.identity });
    context.publish("secret", &event);
    context.publish("news", &event);
}

impl StateMachine for Club {
    const NAME: &'static str = "club";
    const VERSION: u32 = 2;
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = String;
    type Query = ();
    type Answer = String;

    fn allows(&self, caller: AccessContext<'_>, access: ClubAccess<'_>) -> bool {
        rule(caller, access, self.0.contains(caller.identity))
    }

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> String {
        match command {
            Command::Grant(member) => self.0.extend([member]),
            Command::Revoke(member) => self.0.retain(|other| *other != member),
            Command::Post => post(context),
        }
        context.identity.to_owned()
    }

    fn query(&self, (): ()) -> String {
        String::new()
    }

    fn query_for(&self, caller: AccessContext<'_>, _: Time, (): ()) -> String {
        caller.identity.to_owned()
    }
}

impl KvService for Club {
    const NAME: &'static str = "club";
    const VERSION: u32 = 2;
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = String;
    type Query = ();
    type Answer = String;

    fn allows(keys: &KvReader, by: AccessContext<'_>, access: ClubAccess<'_>) -> Refusable<bool> {
        Ok(rule(by, access, keys.get(by.identity)?.is_some()))
    }

    fn apply(
        keys: &mut KvTransaction,
        context: &mut Context<'_>,
        command: Command,
    ) -> Refusable<String> {
        match command {
            Command::Grant(member) => keys.put(member, "")?,
            Command::Revoke(member) => keys.delete(member),
            Command::Post => post(context),
        }
        Ok(context.identity.to_owned())
    }

    fn query(_: &KvReader, context: &QueryContext, (): ()) -> Refusable<String> {
        Ok(context.caller().identity.to_owned())
    }
}

impl SqlService for Club {
    const NAME: &'static str = "club";
    const VERSION: u32 = 2;
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = String;
    type Query = ();
    type Answer = String;

    fn migrate(sql: &SqlTransaction<'_>, _: u32) -> Refusable<()> {
        sql.execute("CREATE TABLE IF NOT EXISTS members (name TEXT)", &[])?;
        Ok(())
    }

    /// A missing row is an error, which must look like any other denial.
    fn allows(
        sql: &SqlReader<'_>,
        by: AccessContext<'_>,
        access: ClubAccess<'_>,
    ) -> Refusable<bool> {
        let find = "SELECT 1 FROM members WHERE name = ?";
        Ok(rule(by, access, false)
            || rule(by, access, sql.query_row(find, params![by.identity], |row| row.get(0))?))
    }

    fn apply(
        sql: &SqlTransaction<'_>,
        context: &mut Context<'_>,
        command: Command,
    ) -> Refusable<String> {
        let run = |text, member: String| sql.execute(text, params![member]).map(drop);
        match command {
            Command::Grant(member) => run("INSERT INTO members VALUES (?)", member)?,
            Command::Revoke(member) => run("DELETE FROM members WHERE name = ?", member)?,
            Command::Post => post(context),
        }
        Ok(context.identity.to_owned())
    }

    fn query(_: &SqlReader<'_>, context: &QueryContext, (): ()) -> Refusable<String> {
        Ok(context.caller().identity.to_owned())
    }
}

impl DiskStateMachine for OwnDatabase {
    const NAME: &'static str = "club";
    const VERSION: u32 = 2;
    const ENCODING: Encoding = Encoding::SelfDescribing;
    type Command = Command;
    type Reply = String;
    type Query = ();
    type Answer = String;
    type Config = KvConfig;
    type View = KvView;

    fn allows(&self, caller: AccessContext<'_>, access: ClubAccess<'_>) -> io::Result<bool> {
        self.0.allows(caller, access)
    }

    fn reader(&self) -> Option<DatabaseReader<(), String>> {
        let limits = QueryLimits::default();
        Some(DatabaseReader::new(limits, |context, ()| Ok(context.caller().identity.to_owned())))
    }

    fn open(config: &KvConfig, folder: &Path) -> io::Result<(Self, Option<Vec<u8>>)> {
        KvStore::open(config, folder).map(|(store, mark)| (OwnDatabase(store), mark))
    }

    fn apply(&mut self, context: &mut Context<'_>, command: Command) -> io::Result<String> {
        self.0.apply(context, command)
    }

    fn query(&self, (): ()) -> io::Result<String> {
        self.0.query(())
    }

    fn commit(&mut self, mark: &[u8]) -> io::Result<()> {
        self.0.commit(mark)
    }

    fn view(&self) -> io::Result<KvView> {
        self.0.view()
    }

    fn export(view: KvView, version: u32, to: &mut dyn Write) -> io::Result<()> {
        KvStore::<Club>::export(view, version, to)
    }

    fn import(&mut self, version: u32, from: &mut dyn BufRead) -> io::Result<()> {
        self.0.import(version, from)
    }
}
