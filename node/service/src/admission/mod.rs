//! Decides which work a node takes on while it is short of something.
//!
//! | module | responsibility |
//! |---|---|
//! | `gate` | Makes requests wait for CPU time, and rejects those that wait too long. Start here. |
//! | `queues`, `backlogs` | Its rules: whose turn it is, and when pipelined commands are late. |
//! | `growth` | Rejects writes before the disk or the memory is exhausted. |
//! | `shortage` | Its rules. |

mod backlogs;
mod gate;
mod growth;
mod queues;
pub(crate) mod shortage;

pub use backlogs::BACKLOG_TIMEOUT_DIVISOR;
pub use gate::{AdmissionGate, Turn};
pub use growth::GrowthGuard;
pub(crate) use growth::{Growth, added_bytes};
pub use queues::Lane;
pub use shortage::{Resource, Restriction, Shortage};
