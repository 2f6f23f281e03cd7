//! The example for tenants. `.ci/external-project` runs it as a program.

#[path = "../../../apps/sql/examples/tenants.rs"]
#[allow(dead_code, reason = "its main is not called here")]
mod example;

use example::{Command, Notes};
use paxos_sqlite::SqlService;

#[test]
fn revocations_and_purges_do_not_count_as_new_data() {
    assert!(Notes::adds_data(&Command::Write { text: "tea".into(), keep_seconds: None }));
    assert!(Notes::adds_data(&Command::Share { reader: "bob".into() }));
    assert!(!Notes::adds_data(&Command::Revoke { reader: "bob".into() }));
    assert!(!Notes::adds_data(&Command::Purge));
    assert!(!Notes::adds_data(&Command::SetToken { tenant: "bob".into(), sha256: None }));
}
