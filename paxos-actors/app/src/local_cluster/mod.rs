//! A cluster of child processes on this machine, for demos and load tests: its nodes and ports, its
//! faults and repairs, and the controls with which the page of a node asks for them.

pub(crate) mod action;
pub mod children;
pub(crate) mod controls;
pub(crate) mod cut_off;
pub mod ports;
