//! Compares version vectors.

use super::VersionVector;

/// Returns whether `vector` includes every write in `needed`.
#[must_use]
pub fn includes_all_writes(vector: &VersionVector, needed: &VersionVector) -> bool {
    needed.dots.iter().all(|(origin, &seq)| vector.get(origin) >= seq)
}
