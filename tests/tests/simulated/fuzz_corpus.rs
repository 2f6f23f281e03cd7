//! Runs the fuzz targets without a fuzzer: on valid inputs, on damaged ones, and on those that have
//! made a target fail.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use fuzz::targets::{TARGETS, seeds};
use proptest::prelude::*;
use proptest::sample::Index;

#[test]
fn every_parser_accepts_valid_inputs() {
    for (name, target) in TARGETS {
        for seed in seeds::of(name) {
            assert!(target(&seed), "{name}: {:?}", String::from_utf8_lossy(&seed));
        }
    }
}

/// The valid inputs of each target, created once for all cases.
static VALID_INPUTS: LazyLock<Vec<Vec<Vec<u8>>>> =
    LazyLock::new(|| TARGETS.iter().map(|(name, _)| seeds::of(name)).collect());

proptest! {
    #[test]
    #[ignore = "slow"]
    fn no_damaged_input_makes_a_parser_panic(
        damage in prop::collection::vec((any::<Index>(), any::<u8>()), 1..4),
        end in any::<Index>(),
    ) {
        for ((_, target), inputs) in TARGETS.iter().zip(VALID_INPUTS.clone()) {
            for mut input in inputs {
                for (position, byte) in &damage {
                    let position = position.index(input.len());
                    input[position] = *byte;
                }
                target(&input);
                target(&input[..end.index(input.len())]);
            }
        }
    }
}

#[test]
fn every_parser_survives_the_inputs_that_made_it_fail() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("search/fuzz/corpus");
    for folder in fs::read_dir(corpus).unwrap() {
        let folder = folder.unwrap().path();
        let name = folder.file_name().unwrap().to_str().unwrap();
        let (_, target) = TARGETS.iter().find(|(target, _)| *target == name).unwrap();
        for input in fs::read_dir(&folder).unwrap() {
            let path = input.unwrap().path();
            // If the target panics, the output names the input.
            println!("{}", path.display());
            target(&fs::read(&path).unwrap());
        }
    }
}
