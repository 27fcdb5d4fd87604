//! Tests of the in-sync machine, on a model of a region with one partition.

mod faults;
mod healing;
mod progress_model;
mod region;
mod renewal;
mod safety_model;
