//! The fuzz targets and their seeds. `tests/search/fuzz/run` builds and starts the fuzzer.

pub mod targets;
