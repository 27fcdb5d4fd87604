//! Spreads node addresses directly between nodes, independently of Raft.
//!
//! Raft commits each node's address, but it cannot commit anything while most voters have moved to unknown
//! addresses. Each node therefore announces its address with a version number that increases at every start.
//! Peers relay the newest announcement, save it to disk, and dial that address. A relayed address is verified
//! on connection, because the peer's certificate must name the expected node.

mod book;
mod contacts;
mod discovery;
mod exchange;

pub use self::book::{AddressAnnouncement, AddressBook};

pub(super) use self::contacts::SavedPeerAddresses;
pub(super) use self::exchange::{AddressExchange, encode_address_announcements};
