//! Compresses fragments by splitting each into a reusable template, its *shape*, and its variable fields.
//!
//! A node's writes repeat a few shapes. They have the same namespace, timeouts and attribute names, and
//! differ in their timestamps, sequence numbers and values. Once two nodes have both cached a shape, they
//! need to send only the variable fields.
//!
//! Only touches and attribute writes have shapes. Logins, counters, sets and revocations are too rare and
//! varied.

use bytes::Bytes;

use super::origins::Origins;
use super::read::Reader;
use super::write::Writer;
use super::{DecodeError, EPOCH_MS, Section, head};
use crate::session::hlc::from_wall_ms;

/// The maximum size of a shape's constant bytes. A fragment that exceeds it has no shape.
const LITERALS_BYTES_MAX: usize = 256;

/// The maximum number of placeholders in a shape. A fragment that exceeds it has no shape.
const GAPS_MAX: usize = 64;

/// A template for encoded fragments: constant bytes, with placeholders for the fields that vary.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Shape {
    literals: Vec<u8>,
    /// The placeholders, each with the offset in `literals` at which it is inserted, sorted by offset.
    gaps: Vec<(u16, Gap)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Gap {
    Created,
    LastSeen,
    /// The sequence number of the write.
    Seq,
    /// A sequence number in the write's causal context.
    Seen,
    Stamp,
    /// An attribute value, with the two-bit code of its kind.
    Value(u8),
}

/// The fields of a fragment that fill the placeholders of its shape.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Own {
    /// The sequence number of the write.
    pub seq: u64,
    /// The HLC timestamp of the write, or of the touch if the fragment writes no attributes.
    pub stamp: u64,
    /// The HLC timestamp of the session's creation.
    pub created: u64,
    /// The time of the session's last touch, in milliseconds since the Unix epoch.
    pub last_seen_ms: u64,
    /// The sequence numbers in the causal contexts of the attribute writes, in encoding order.
    pub seen: Vec<u64>,
    /// The written attribute values, in encoding order.
    pub values: Vec<Bytes>,
}

impl Shape {
    /// Returns whether the shape has a placeholder for [`VariableFields::last_seen_ms`].
    pub fn has_last_seen(&self) -> bool {
        self.gaps.iter().any(|(_, gap)| *gap == Gap::LastSeen)
    }

    /// Returns the number of placeholders for causal context sequence numbers.
    pub fn seen_count(&self) -> usize {
        self.gaps.iter().filter(|(_, gap)| *gap == Gap::Seen).count()
    }

    /// Returns the number of placeholders for attribute values.
    pub fn values_count(&self) -> usize {
        self.gaps.iter().filter(|(_, gap)| matches!(gap, Gap::Value(_))).count()
    }

    /// Rebuilds an encoded fragment by filling the placeholders with `fields`.
    ///
    /// Missing fields are written as 0 or empty, and surplus fields are ignored.
    pub fn fill(&self, own: &Own) -> Bytes {
        let values_bytes: usize = own.values.iter().map(Bytes::len).sum();
        let bytes = self.literals.len() + self.gaps.len() * 8 + values_bytes;
        let mut out = Writer::new(bytes);
        let created_ms = own.created >> 16;
        let (mut seen, mut values) = (own.seen.iter(), own.values.iter());
        let mut done = 0;
        for &(at, gap) in &self.gaps {
            let at = usize::from(at);
            out.raw(self.literals.get(done..at).unwrap_or_default());
            done = at;
            match gap {
                Gap::Created => out.hlc(own.created, EPOCH_MS),
                Gap::LastSeen => out.varint(own.last_seen_ms.wrapping_sub(created_ms)),
                Gap::Seq => out.varint(own.seq),
                Gap::Seen => out.varint(seen.next().copied().unwrap_or_default()),
                Gap::Stamp => out.hlc(own.stamp, created_ms),
                Gap::Value(kind) => {
                    let value = values.next().map(Bytes::as_ref).unwrap_or_default();
                    out.varint((value.len() as u64) << 2 | u64::from(kind));
                    out.raw(value);
                }
            }
        }
        out.raw(self.literals.get(done..).unwrap_or_default());
        out.finish()
    }
}

/// Splits the fragment of the write `seq` into its shape and variable fields. Returns `None` if it has no
/// shape.
///
/// The result depends only on the arguments, and [`FragmentShape::fill`] reverses the split.
pub fn split(fragment: &Bytes, seq: u64) -> Option<(Shape, Own)> {
    let mut walk = Walk {
        fragment,
        reader: Reader::new(fragment, GAPS_MAX),
        done: 0,
        shape: Shape { literals: Vec::with_capacity(64), gaps: Vec::with_capacity(8) },
        own: Own { seq, ..Own::default() },
        has_stamp: false,
    };
    walk.head().and_then(|()| walk.body()).ok()?;
    walk.literal_until(fragment.len());
    let Walk { shape, own, .. } = walk;
    let fits = shape.literals.len() <= LITERALS_BYTES_MAX && shape.gaps.len() <= GAPS_MAX;
    // Verify the round trip, so that the receiver gets exactly the same bytes even if the fragment is
    // malformed.
    (fits && shape.fill(&own) == *fragment).then_some((shape, own))
}

/// The parser state while a fragment is split into its shape and variable fields.
struct Walk<'a> {
    fragment: &'a Bytes,
    reader: Reader<'a>,
    /// The offset up to which the fragment has been added to the shape.
    done: usize,
    shape: Shape,
    own: Own,
    has_stamp: bool,
}

const SHAPELESS: DecodeError = DecodeError::Malformed("fragment has no reusable shape");

impl<'a> Walk<'a> {
    fn head(&mut self) -> Result<(), DecodeError> {
        let flags = self.reader.byte()?;
        let (generation, _) = head::read_generation(&mut self.reader, flags)?;
        // The epoch of a delete is unique, so its shape would never be reused and would only evict useful
        // ones.
        if generation.horizon_number().is_none() || flags & head::REVOKED != 0 {
            return Err(SHAPELESS);
        }
        self.reader.str()?;
        Origins::read(&mut self.reader)?;
        self.own.created = self.gap(Gap::Created, |reader| reader.hlc(EPOCH_MS))?;
        // The lifetime and the idle timeout rarely vary, so they stay in the shape.
        self.reader.varint()?;
        self.reader.varint()?;
        Ok(())
    }

    fn body(&mut self) -> Result<(), DecodeError> {
        let sections = Section::read(&mut self.reader)?;
        if sections & !(Section::LastSeen as u8 | Section::Attributes as u8) != 0 {
            return Err(SHAPELESS);
        }
        if Section::LastSeen.is_in(sections) {
            let after_ms = self.gap(Gap::LastSeen, Reader::varint)?;
            self.own.last_seen_ms = (self.own.created >> 16).wrapping_add(after_ms);
            self.own.stamp = from_wall_ms(self.own.last_seen_ms);
        }
        let mut more = Section::Attributes.is_in(sections);
        while more {
            more = self.reader.name()?.1;
            self.write()?;
        }
        self.reader.finish()
    }

    /// Splits an attribute's register, which must contain only the fragment's own write.
    fn write(&mut self) -> Result<(), DecodeError> {
        let head = self.reader.varint()?;
        let seq = self.gap(Gap::Seq, Reader::varint)?;
        if head & 1 != 0 || seq != self.own.seq {
            return Err(SHAPELESS);
        }
        if head & 2 != 0 {
            for _ in 0..self.reader.varint()? {
                self.reader.item()?;
                self.reader.varint()?;
                let seen = self.gap(Gap::Seen, Reader::varint)?;
                self.own.seen.push(seen);
            }
        }
        let created_ms = self.own.created >> 16;
        let stamp = self.gap(Gap::Stamp, |reader| reader.hlc(created_ms))?;
        // The variable fields include only one timestamp, so all attribute writes must share it.
        if self.has_stamp && self.own.stamp != stamp {
            return Err(SHAPELESS);
        }
        self.own.stamp = stamp;
        self.has_stamp = true;
        self.value()
    }

    fn value(&mut self) -> Result<(), DecodeError> {
        let from = self.reader.position();
        let head = self.reader.usize()?;
        // 0 encodes a removal, which has no value and stays in the shape.
        if head != 0 {
            let value = self.reader.shared(head >> 2)?;
            self.put_gap(from, Gap::Value(head as u8 & 3))?;
            self.own.values.push(value);
        }
        Ok(())
    }

    fn gap(
        &mut self,
        gap: Gap,
        read: impl FnOnce(&mut Reader<'a>) -> Result<u64, DecodeError>,
    ) -> Result<u64, DecodeError> {
        let from = self.reader.position();
        let number = read(&mut self.reader)?;
        self.put_gap(from, gap)?;
        Ok(number)
    }

    fn put_gap(&mut self, from: usize, gap: Gap) -> Result<(), DecodeError> {
        self.reader.item()?;
        self.literal_until(from);
        let at = u16::try_from(self.shape.literals.len()).map_err(|_| SHAPELESS)?;
        self.shape.gaps.push((at, gap));
        self.done = self.reader.position();
        Ok(())
    }

    fn literal_until(&mut self, end: usize) {
        self.shape.literals.extend_from_slice(self.fragment.get(self.done..end).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests;
