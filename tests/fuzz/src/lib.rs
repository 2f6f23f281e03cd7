//! The fuzz targets and their seeds. `tests/fuzz/run` builds and starts the fuzzer.

pub mod targets;
