//! Where nodes are, as they have told themselves: an address book beside the membership.
//!
//! Raft commits a node's address, but it cannot while most voters are where nobody looks for
//! them. So each node tells the others where it is, with a number that grows with each of its
//! starts; they pass on the newest that they know, keep it on disk, and dial by it. What one node
//! says of another is proven when it is dialled: its certificate must name it.

mod book;
mod contacts;
mod meeting;

pub use self::book::{AddressBook, Announcement};
pub(super) use self::contacts::Contacts;
pub(super) use self::meeting::{Meeting, announcements};
