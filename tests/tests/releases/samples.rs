//! The releases, and the files that they have written.

use std::fs;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};

/// The release whose data directories need `migrate`.
pub const FIRST: &str = "24bdc03";

/// The releases that had no `disk_kv`, and whose restored clusters had no numbers of their own.
const BEFORE_0_2: [&str; 2] = [FIRST, "056cc99"];

/// `cargo test` opens the samples of this release, and `.ci/run` also those of the earlier ones.
pub const NEWEST: &str = RELEASES[RELEASES.len() - 1].0;

/// Each release, and the checksum of its file `SHA256SUMS`.
const RELEASES: &[(&str, &str)] = &[
    (FIRST, "e7b6924a2e014012aaa8f647bc0072312457d65c4268cff1db59d4eb99321570"),
    ("056cc99", "99f18b0e428b76a1e77b96b2536367432162db1c62fa5070adddf905f9ce5a3b"),
    ("494ae4f", "13eb26074a565bfec909dd9dabde3449c7b97cc99eac8bb161c16afae4f41eab"),
    ("56dd466", "2c31733c6c2f106532736808bff397c4657f74613ce59309a8f2147d3368f548"),
    ("0b0c33a", "5c7903d3dda9dbfd34ca83ebc3ad4a05ae5314662630079f5f14d30c3ef1177f"),
];

/// The newest release comes first: its failures are the easiest to explain.
pub fn releases() -> impl Iterator<Item = &'static str> {
    RELEASES.iter().rev().map(|(release, _)| *release)
}

pub fn releases_since_0_2() -> impl Iterator<Item = &'static str> {
    releases().filter(|release| !BEFORE_0_2.contains(release))
}

pub fn releases_since_0_3() -> impl Iterator<Item = &'static str> {
    releases_since_0_2().filter(|release| *release != "494ae4f")
}

pub fn releases_since_0_4() -> impl Iterator<Item = &'static str> {
    releases_since_0_3().filter(|release| *release != "56dd466")
}

pub fn is_earlier(release: &&str) -> bool {
    *release != NEWEST
}

pub fn sample(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(release).join(name)
}

#[test]
fn samples_never_change() {
    for (release, checksum) in RELEASES {
        let list = fs::read_to_string(sample(release, "SHA256SUMS")).unwrap();
        let listed = list.lines().map(|line| line.split_once("  ").unwrap());
        for (expected, name) in listed.chain([(*checksum, "SHA256SUMS")]) {
            let hash = digest(&SHA256, &fs::read(sample(release, name)).unwrap());
            let found: String = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(found, expected, "restore {release}/{name}, and make the code read it");
        }
    }
}
