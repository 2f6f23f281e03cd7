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
    (FIRST, "fd2b926afc9090f14ba1ba045d00e21ec5ecf273639b771a508f59f7bc0e7e61"),
    ("056cc99", "02b68217d18b2ba66a3abf4041d18b7e2d51d48664e2bbb57253c9efaaf38977"),
    ("494ae4f", "7f6a5cb485acb69c87958179af2484fd4b972b85701c405f6da395c90c6b3579"),
    ("56dd466", "c14a5c4bc4712e58d1deccdc98a09e475957502877f43d2351a393abb326e49a"),
    ("0b0c33a", "93cfd3885950e1f42a074517768d14db1f777c93ce8db53abf28d89cf9c0f081"),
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
