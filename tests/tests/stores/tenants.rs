//! The example for tenants. `.ci/external-project` runs it as a program.

#[path = "../../../apps/sql/examples/tenants.rs"]
#[allow(dead_code, reason = "its main is not called here")]
mod example;

use example::{Notes, NotesCommand, Tenants, calls};
use paxos_sqlite::SqlService;
use paxos_testkit::{DENIED, Local};
use serde::Serialize;

fn write(text: &str) -> calls::Write {
    calls::Write { text: text.into(), keep_seconds: None }
}

#[test]
fn a_tenant_reads_the_notes_of_another_only_while_they_are_shared() {
    let mut notes = Local::<Tenants>::new();
    let read = || calls::Notes { owner: "ada".into() };
    assert_eq!(notes.send_as("user/ada", write("tea")), 1);
    let too_long = notes.try_send_as("user/ada", write(&"x".repeat(2001)));
    assert_eq!(too_long, Err("a text has at most 2,000 bytes".into()));
    assert_eq!(notes.try_send_as("user/bob", read()), Err(DENIED.into()));
    assert_eq!(notes.send_as("user/ada", calls::Share { tenant: "bob".into() }), 1);
    assert_eq!(notes.send_as("user/bob", read()), ["tea"]);
    notes.send_as("user/ada", calls::Revoke { tenant: "bob".into() });
    assert_eq!(notes.try_send_as("user/bob", read()), Err(DENIED.into()));
}

#[test]
fn tenants_cannot_purge_or_reach_the_tokens() {
    let mut notes = Local::<Tenants>::new();
    let set_token = || calls::SetToken { tenant: "ada".into(), sha256: Some("hash".into()) };
    let look_up = || calls::Tenant { sha256: "hash".into() };
    notes.send_as("admin/root", set_token());
    assert_eq!(notes.send_as("app", look_up()), Some("ada".into()));
    assert_eq!(notes.try_send_as("user/bob", set_token()), Err(DENIED.into()));
    assert_eq!(notes.try_send_as("user/bob", look_up()), Err(DENIED.into()));
    assert_eq!(notes.try_send_as("user/bob", calls::Purge), Err(DENIED.into()));
}

#[test]
fn revocations_and_purges_do_not_count_as_new_data() {
    assert!(Notes::adds_data(&write("tea").into()));
    assert!(Notes::adds_data(&calls::Share { tenant: "bob".into() }.into()));
    assert!(!Notes::adds_data(&calls::Revoke { tenant: "bob".into() }.into()));
    assert!(!Notes::adds_data(&calls::Purge.into()));
    assert!(!Notes::adds_data(&calls::SetToken { tenant: "bob".into(), sha256: None }.into()));
}

/// The commands in the logs of the example of 0.5.0.
#[derive(Serialize)]
enum StoredCommand {
    Write { text: &'static str, keep_seconds: Option<u32> },
    Share { reader: &'static str },
    Revoke { reader: &'static str },
    Purge,
    SetToken { tenant: &'static str, sha256: Option<String> },
}

#[test]
fn the_name_the_version_and_the_bytes_are_those_of_the_stored_data() {
    assert_eq!((Notes::NAME, Notes::VERSION), ("tenants", 2));
    let set_token = calls::SetToken { tenant: "ada".into(), sha256: None };
    let pairs: [(StoredCommand, NotesCommand); _] = [
        (StoredCommand::Write { text: "tea", keep_seconds: None }, write("tea").into()),
        (StoredCommand::Share { reader: "bob" }, calls::Share { tenant: "bob".into() }.into()),
        (StoredCommand::Revoke { reader: "bob" }, calls::Revoke { tenant: "bob".into() }.into()),
        (StoredCommand::Purge, calls::Purge.into()),
        (StoredCommand::SetToken { tenant: "ada", sha256: None }, set_token.into()),
    ];
    for (stored, command) in pairs {
        assert_eq!(Notes::ENCODING.encode(&stored), Notes::ENCODING.encode(&command));
    }
    let stored_reply: <Notes as SqlService>::Reply = 1_u64;
    assert_eq!(Local::<Tenants>::new().send_as("user/ada", write("tea")), stored_reply);
}
