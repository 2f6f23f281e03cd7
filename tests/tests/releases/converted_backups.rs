//! The backups that 0.2.0 and 0.3.0 have taken from a cluster of 0.5.0 are restored. That cluster
//! has converted its snapshots and log values for them.

use paxos_tests::processes::cluster::copy;

use crate::answers::assert_same_values;
use crate::sample_cluster::SampleCluster;
use crate::samples::{RELEASE_0_5, sample};

#[test]
fn a_snapshot_of_version_2_with_further_bytes_is_restored() {
    assert_restored("counter", "taken-by-494ae4f/backup");
}

#[test]
fn a_snapshot_with_a_padded_version_is_restored() {
    assert_restored("sql", "taken-by-56dd466/backup");
}

#[test]
fn a_converted_log_replays_by_the_rules_before_and_after_its_switch() {
    assert_restored("sql", "taken-by-56dd466/across-switch");
}

/// The verification compares the hash of the converted values with that in the second base.
#[test]
fn a_converted_log_leads_to_its_next_base() {
    assert_restored("sql", "taken-by-56dd466/followed");
}

fn assert_restored(app: &'static str, backup: &str) {
    let recorded = sample(RELEASE_0_5, app).join(backup);
    let offline = SampleCluster::empty(app);
    copy(&recorded, offline.path("backup"));
    offline.run("backup --verify backup").assert_ok();
    let cluster = SampleCluster::restore_from(app, &offline.path("backup"));
    assert_same_values(&cluster, &recorded.with_extension("jsonl"));
}
