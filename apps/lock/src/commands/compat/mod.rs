//! What scripts and clusters of earlier releases need from the program.

pub mod lock_json;
pub mod output_flag;
pub mod requests;
