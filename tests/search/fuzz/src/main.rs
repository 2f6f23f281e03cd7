//! Fuzzes the target that the environment variable `TARGET` names. Without it, lists the targets.
#![no_main]

use std::path::PathBuf;
use std::sync::OnceLock;
use std::{env, fs, process};

use fuzz::targets::{TARGETS, seeds};

static TARGET: OnceLock<fn(&[u8]) -> bool> = OnceLock::new();

libfuzzer_sys::fuzz_target!(init: select_target(), |input: &[u8]| {
    TARGET.wait()(input);
});

/// Also writes the seeds of the target into the folder that `SEEDS` names.
fn select_target() {
    let Ok(name) = env::var("TARGET") else {
        TARGETS.iter().for_each(|(name, _)| println!("{name}"));
        process::exit(0);
    };
    let found = TARGETS.iter().find(|(known, _)| *known == name).expect("the target exists");
    TARGET.get_or_init(|| found.1);
    let folder = PathBuf::from(env::var_os("SEEDS").expect("SEEDS names a folder"));
    for (number, seed) in seeds::of(&name).into_iter().enumerate() {
        fs::write(folder.join(format!("seed-{number}")), seed).expect("the folder is writable");
    }
}
