//! Remembers what each request in flight saved last.
//!
//! A request may save its record several times, and each save must write only what changed since the previous
//! one. `tower-sessions` passes the record to `save` by shared reference, so the saved state cannot be stored
//! in the record. However, a record stays at one memory address until its request ends, so the state is
//! stored here under that address. The random seed of the record's hash map detects when another record
//! reuses the address.
//!
//! The store is not notified when a request ends. An entry is dropped when another request saves from the
//! same address, or after many other saves. Entries contain only names and hashes, never values.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::Arc;

use parking_lot::Mutex;
use tower_sessions::session::Record;

use super::known::Known;

/// The number of session key names after which a new generation of entries starts. Two generations are kept,
/// which take about 20 MB in total.
const NAMES_MAX: usize = 65_536;

/// A bounded cache of the state that each `tower-sessions` record had at its last save.
#[derive(Default)]
pub(super) struct Saves(Mutex<Notes>);

/// Two generations of save entries, keyed by the record's memory address.
#[derive(Default)]
struct Notes {
    recent: HashMap<usize, Note>,
    /// The previous generation, which is dropped when `current` fills up again.
    earlier: HashMap<usize, Note>,
    /// The size of `current`: the number of session key names, plus one for each entry.
    names: usize,
}

struct Note {
    /// Identifies the record, in case another record reuses its address.
    seed: u64,
    known: Arc<Known>,
}

impl Saves {
    /// Returns the fingerprint from the record's last save, if it has been saved before.
    pub(super) fn last(&self, record: &Record) -> Option<Arc<Known>> {
        let notes = self.0.lock();
        let (place, seed) = (place(record), seed(record));
        let mut found = [&notes.recent, &notes.earlier].into_iter().filter_map(|notes| notes.get(&place));
        found.find(|note| note.seed == seed).map(|note| Arc::clone(&note.known))
    }

    /// Remembers the fingerprint of a record that was just saved.
    pub(super) fn note(&self, record: &Record, known: Known) {
        let mut notes = self.0.lock();
        notes.names += 1 + known.len();
        let note = Note { seed: seed(record), known: Arc::new(known) };
        notes.forget(place(record));
        notes.recent.insert(place(record), note);
        if notes.names > NAMES_MAX {
            notes.earlier = std::mem::take(&mut notes.recent);
            notes.names = 0;
        }
    }

    /// Removes a record's entry. Used when a session is created, after which the record's own baseline is up
    /// to date.
    pub(super) fn forget(&self, record: &Record) {
        self.0.lock().forget(place(record));
    }
}

impl Notes {
    fn forget(&mut self, place: usize) {
        if let Some(note) = self.recent.remove(&place) {
            self.names -= 1 + note.known.len();
        }
        self.earlier.remove(&place);
    }
}

fn place(record: &Record) -> usize {
    std::ptr::from_ref(record).addr()
}

/// Returns a value that identifies the random seed of the record's hash map.
fn seed(record: &Record) -> u64 {
    record.data.hasher().hash_one(0)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tower_sessions::cookie::time::OffsetDateTime;
    use tower_sessions::session::Id;

    use super::super::record::Data;
    use super::*;

    fn record(names: usize) -> Record {
        let data: Data = (0..names).map(|name| (name.to_string(), json!(1))).collect();
        Record { id: Id(1), data, expiry_date: OffsetDateTime::UNIX_EPOCH }
    }

    fn held(saves: &Saves) -> usize {
        let notes = saves.0.lock();
        notes.recent.len() + notes.earlier.len()
    }

    #[test]
    fn a_note_is_of_one_record_and_goes_with_the_next_at_its_place() {
        let saves = Saves::default();
        let mut place = Box::new(record(1));
        assert_eq!(saves.last(&place), None);
        for _ in 0..3 {
            saves.note(&place, Known::of(&place.data, 1));
            assert_eq!(saves.last(&place).as_deref(), Some(&Known::of(&place.data, 1)));
            place.data.clear();
            assert!(saves.last(&place).is_some(), "cleared, it is the same record");
            *place = record(2);
            assert_eq!(saves.last(&place), None, "another request's");
        }
        assert_eq!(held(&saves), 1);
        saves.forget(&place);
        assert_eq!((held(&saves), saves.0.lock().names), (0, 0));
    }

    #[test]
    fn requests_that_have_ended_take_bounded_room_and_those_under_way_are_kept() {
        let saves = Saves::default();
        let (slow, others): (Box<Record>, Vec<Record>) =
            (Box::new(record(3)), (0..NAMES_MAX).map(|_| record(1)).collect());
        for other in others.chunks(NAMES_MAX / 4) {
            saves.note(&slow, Known::of(&slow.data, 1));
            other.iter().for_each(|other| saves.note(other, Known::of(&other.data, 1)));
            assert!(saves.last(&slow).is_some());
            assert!(held(&saves) <= NAMES_MAX, "{}", held(&saves));
        }
    }
}
