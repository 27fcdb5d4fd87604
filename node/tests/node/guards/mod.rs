//! Tests every security control ("guard") on every access path into a real node process.
//!
//! | module | purpose |
//! |---|---|
//! | `table` | Lists which guards apply to which paths, with a reason for each exemption. |
//! | `access`, `cluster_rules`, `metrics`, `overload` | Contain one test per guard, which runs on all of the guard's paths. |
//! | `amplification`, `hangups` | Check the memory of streams and decoded messages, and logouts whose sender leaves. |
//! | `requests` | Checks the guards for each RPC and each Redis command. |
//! | `logout_allowance` | Checks that limits which other requests have exhausted do not reject a logout. |
//! | `console` | Checks the guards for each support route of the console. |
//! | `fixture`, `probe` | Provide a node with every port open, and a client for each path. |

mod access;
mod amplification;
mod cluster_rules;
mod console;
mod fixture;
mod hangups;
mod logout_allowance;
mod metrics;
mod overload;
mod probe;
mod requests;
mod table;
