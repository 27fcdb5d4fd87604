//! Causal tokens, which let a later request on any node see at least the writes that a response reflected.
//!
//! A token consists of a version byte (currently 1), the partition and the number of origins, followed by
//! each origin's replica ID, incarnation and sequence number. All numbers are LEB128 varints, and origins are
//! in ascending order. A token contains no secrets and does not reveal the session ID.

use bytes::Bytes;
use crdts::CmRDT;
use sojourn_base::status::{Failure, Reason};
use sojourn_model::session::varint::{read_varint, write_varint};
use sojourn_model::session::{Dot, Origin, Partition, ReplicaId, VersionVector};

const FORMAT_VERSION: u8 = 1;

/// The maximum accepted size of a causal token, in bytes. For comparison, a token whose version vector has
/// 1,000 entries takes about 8,000 bytes.
const TOKEN_BYTES_MAX: usize = 64 * 1024;

/// A decoded causal token, which identifies a set of writes in one partition.
#[derive(Clone, Debug, PartialEq)]
pub struct CausalToken {
    /// The partition that the version vector belongs to.
    pub partition: Partition,
    /// The version vector of the writes that a request with this token must see.
    pub vector: VersionVector,
}

impl CausalToken {
    /// Encodes a version vector as a token for a response.
    #[must_use]
    pub fn encode(partition: Partition, vector: &VersionVector) -> Bytes {
        Bytes::copy_from_slice(&Self::encode_to_vec(partition, vector))
    }

    /// Encodes a token into a `Vec`, for callers that copy it into a response themselves.
    pub(super) fn encode_to_vec(partition: Partition, vector: &VersionVector) -> Vec<u8> {
        let mut token = Vec::with_capacity(8 + vector.dots.len() * 12);
        token.push(FORMAT_VERSION);
        write_varint(&mut token, partition.0.into());
        write_varint(&mut token, vector.dots.len() as u64);
        for (origin, seq) in &vector.dots {
            write_varint(&mut token, origin.replica.0.into());
            write_varint(&mut token, origin.incarnation.into());
            write_varint(&mut token, *seq);
        }
        token
    }

    /// Decodes a token from a request.
    ///
    /// # Errors
    /// [`Reason::MalformedToken`] if the token was not produced by `encode`.
    pub fn decode(token: &[u8]) -> Result<Self, Failure> {
        parse_token(token).ok_or_else(|| {
            let message = "causal_token is not a token that this cluster returned";
            Failure::new(Reason::MalformedToken, message).with_metadata("field", "options.causal_token")
        })
    }
}

fn parse_token(token: &[u8]) -> Option<CausalToken> {
    if token.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let mut rest = token.strip_prefix(&[FORMAT_VERSION])?;
    let partition = Partition(read_varint(&mut rest).ok()?.try_into().ok()?);
    let count = read_varint(&mut rest).ok()?;
    let mut vector = VersionVector::new();
    let mut previous_origin = None;
    for _ in 0..count {
        let replica = ReplicaId(read_varint(&mut rest).ok()?.try_into().ok()?);
        let origin = Origin { replica, incarnation: read_varint(&mut rest).ok()?.try_into().ok()? };
        let seq = read_varint(&mut rest).ok()?;
        // Accept only what `encode` produces: nonzero sequence numbers, and origins in strictly ascending
        // order.
        if seq == 0 || previous_origin.is_some_and(|previous_origin| previous_origin >= origin) {
            return None;
        }
        previous_origin = Some(origin);
        vector.apply(Dot { origin, seq }.into());
    }
    rest.is_empty().then_some(CausalToken { partition, vector })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn arbitrary_vector() -> impl Strategy<Value = VersionVector> {
        proptest::collection::btree_map((any::<u16>(), any::<u32>()), 1..u64::MAX, 0..8).prop_map(|entries| {
            let mut vector = VersionVector::new();
            for ((replica, incarnation), seq) in entries {
                let origin = Origin { replica: ReplicaId(replica), incarnation };
                vector.apply(Dot { origin, seq }.into());
            }
            vector
        })
    }

    proptest! {
        #[test]
        fn tokens_round_trip(partition: u16, vector in arbitrary_vector()) {
            let partition = Partition(partition);
            let token = CausalToken::encode(partition, &vector);
            prop_assert_eq!(CausalToken::decode(&token).unwrap(), CausalToken { partition, vector });
        }

        #[test]
        fn fuzz_arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let _ = CausalToken::decode(&bytes);
        }

        #[test]
        fn rejects_truncated_token(vector in arbitrary_vector(), cut in 0_usize..64) {
            let token = CausalToken::encode(Partition(7), &vector);
            let cut = cut.min(token.len() - 1);
            prop_assert_eq!(CausalToken::decode(&token[..cut]).unwrap_err().reason(), Reason::MalformedToken);
        }
    }

    #[test]
    fn rejects_unknown_version_and_trailing_bytes() {
        let mut token = CausalToken::encode(Partition(7), &VersionVector::new()).to_vec();
        assert!(CausalToken::decode(&token).is_ok());
        token.push(0);
        assert!(CausalToken::decode(&token).is_err());
        token.pop();
        token[0] = 2;
        assert!(CausalToken::decode(&token).is_err());
    }
}
