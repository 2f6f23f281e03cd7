//! The releases, and the files that they have written.

use std::fs;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};

/// The release whose data directories need `migrate`.
pub const FIRST: &str = "24bdc03";

/// Each release, and the checksum of its file `SHA256SUMS`.
const RELEASES: &[(&str, &str)] = &[
    (FIRST, "08f420dc5418e4f8fcffc0876008892c134d6e46949e9b3cbba059f759bf032a"),
    ("056cc99", "432e4c686e2c1764e4d0096e4eaf73738dc143ad370592158dc090c6360b2df2"),
];

/// The newest release comes first: its failures are the easiest to explain.
pub fn releases() -> impl Iterator<Item = &'static str> {
    RELEASES.iter().rev().map(|(release, _)| *release)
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
