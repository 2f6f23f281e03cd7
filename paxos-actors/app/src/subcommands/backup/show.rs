//! `snapshot show`: prints the state of a running cluster as JSON.

use std::env::temp_dir;

use paxos_actors::internal::{Spool, private_folder, with_field};
use paxos_core::StateMachine;
use paxos_core::internal::{Replica, to_json};
use serde_json::json;

use super::download_of;
use super::files::CheckedBackup;
use crate::cli::exit::{Exit, Fault};
use crate::cli::options::Common;
use crate::cli::output::{Output, json};

/// It downloads a snapshot as `backup` does, so the nodes refuse all callers but admins.
pub(crate) fn show_state<S: StateMachine>(
    common: &Common,
    output: &Output,
) -> anyhow::Result<Exit> {
    if S::default().external_state().is_some() {
        let remedy = if S::HAS_PLAIN_FILES { "use `export`" } else { "use its queries" };
        return Err(Fault::usage(format!("the state is in a database: {remedy}")).into());
    }
    // The state is decoded below, and once is enough.
    let download = download_of(common, |_| Ok(()), output)?;
    let folder = private_folder(&temp_dir(), "state")?;
    let path = folder.path().join("download");
    let spool = || Spool::create(&path);
    common.with_client(async |client| Ok(download.run(client, &spool).await?))?;
    let CheckedBackup { manifest, content, .. } =
        CheckedBackup::of_snapshot(download.cluster, &path)?;
    let replica = Replica::<S>::restore_verified(&content.state).map_err(|error| {
        Fault::new(Exit::Configuration, format!("{error}; use the program of the nodes"))
    })?;
    let state = to_json(replica.machine())?;
    let object = with_field(json(&json!({ "slot": manifest.slot }))?, "state", &state);
    output.json_result(&state, &object)?;
    Ok(Exit::Done)
}
