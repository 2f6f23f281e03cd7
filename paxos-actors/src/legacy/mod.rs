//! The formats of release 24bdc03.

pub(crate) mod cluster_file;
