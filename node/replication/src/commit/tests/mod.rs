//! Runs the commit machines of three nodes against a model of their links, logs and leases.

mod faults;
mod model;
mod region;
