//! The releases, and the files that they have written.

use std::fs;
use std::path::{Path, PathBuf};

use ring::digest::{SHA256, digest};

/// The release whose data directories need `migrate`.
pub const FIRST: &str = "24bdc03";

/// The releases that had no `disk_kv`, and whose restored clusters had no numbers of their own.
const BEFORE_0_2: [&str; 2] = [FIRST, "056cc99"];

/// The release that has recorded the logs for the old replay rules, and the converted backups.
pub const RELEASE_0_5: &str = "96905ed";

/// `cargo test` opens the samples of this release, and the slow tests those of the earlier ones.
pub const NEWEST: &str = RELEASES[RELEASES.len() - 1].0;

/// Each release, and the checksum of its file `SHA256SUMS`.
const RELEASES: &[(&str, &str)] = &[
    (FIRST, "fa17d50ec05673aece9ce2758c0fee44b67b1ae83b46ceb5bc1b6a63ed31880d"),
    ("056cc99", "34bca33487058a3d727f47f417729865593f01055293ba2566070a46eb697a40"),
    ("494ae4f", "7bff68506456e8f942f64bff54c68ab99243ea60822578a173cb95eb8f83a757"),
    ("56dd466", "db3c424068a8bc5ac341d8c14091cfbb5cf63ab1cc77367cba8eaf6c0dd72954"),
    ("0b0c33a", "5b3536136888a7cbe8802976ca5b0fa25eb938400b31331f5ebc939eba0308bc"),
    (RELEASE_0_5, "39089a1460294dfe9611bd9a3ede15bac7095ac3a7ea0b2cb0272a7dff1b8bce"),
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

#[cfg(target_os = "linux")]
pub fn releases_since_0_5() -> impl Iterator<Item = &'static str> {
    releases_since_0_4().filter(|release| *release != "0b0c33a")
}

pub fn is_earlier(release: &&str) -> bool {
    *release != NEWEST
}

pub fn sample(release: &str, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("releases").join(release).join(name)
}

pub fn from_hex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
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
