//! Every guard on every path, against real processes.
//!
//! | part | job |
//! |---|---|
//! | `table` | which guard applies to which path, and why the others do not |
//! | `access`, `overload` | one test for each guard, which runs on all of its paths |
//! | `requests` | the same for each RPC and each Redis command |
//! | `lab`, `probe` | a node with every port open, and a client for each path |

mod access;
mod lab;
mod overload;
mod probe;
mod requests;
mod table;
