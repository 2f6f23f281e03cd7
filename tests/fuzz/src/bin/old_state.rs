#![no_main]

libfuzzer_sys::fuzz_target!(init: fuzz::write_seeds("old_state"), |input: &[u8]| {
    fuzz::targets::old_state(input);
});
