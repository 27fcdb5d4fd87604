//! A load generator for the Redis protocol (RESP), which sends the same requests to Sojourn and to its peer.
//!
//! Unlike `redis-benchmark`, it checks every reply and spreads its connections over several servers. It runs
//! on one thread; see [`single_thread`](crate::single_thread).

pub(crate) mod closed_loop;
mod connection;
pub(crate) mod open_loop;
mod reply;
mod requests;
#[cfg(test)]
mod tests;

pub(crate) use self::connection::{Connection, Endpoint};
pub(crate) use self::requests::{
    EachSession, Expected, MISSING_KEY, RandomSessions, RequestSource, SessionCommand, SessionEncoder,
};
