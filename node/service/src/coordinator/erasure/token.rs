//! The token of an erasure's receipt. It is authenticated, because a mistyped token could look like a finished erasure.
//!
//! This module is pure: it uses no clock, randomness or I/O.

use sojourn_model::internal::erasure::progress::ErasureId;
use sojourn_model::session::{Dot, Key, Origin, ReplicaId};

const TAG_DIGITS: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReceiptToken {
    pub(super) record_key: Key,
    pub(super) id: ErasureId,
}

impl ReceiptToken {
    pub(super) fn encode(self, secret: &[u8; 32]) -> String {
        let Dot { origin, seq } = self.id.dot();
        let key = u128::from_be_bytes(self.record_key.0);
        let fields = format!(
            "{key:x}x{:x}x{:x}x{seq:x}x{:x}",
            origin.replica.0, origin.incarnation, self.id.written_ms
        );
        format!("{fields}x{}", &blake3::keyed_hash(secret, fields.as_bytes()).to_hex()[..TAG_DIGITS])
    }

    pub(super) fn decode(text: &str, secret: &[u8; 32]) -> Option<Self> {
        let mut fields = text.split('x');
        let mut next = || u128::from_str_radix(fields.next()?, 16).ok();
        let record_key = Key(next()?.to_be_bytes());
        let origin =
            Origin { replica: ReplicaId(next()?.try_into().ok()?), incarnation: next()?.try_into().ok()? };
        let dot = Dot { origin, seq: next()?.try_into().ok()? };
        let token = Self { record_key, id: ErasureId::new(dot, next()?.try_into().ok()?) };
        // Hashes compare in constant time.
        (blake3::hash(token.encode(secret).as_bytes()) == blake3::hash(text.as_bytes())).then_some(token)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fuzz_only_issued_tokens_decode(key in any::<[u8; 16]>(), seq in any::<u64>(), text in "[0-9a-fx]{0,99}|.*") {
            let id = ErasureId::new(Dot { origin: Origin::default(), seq }, 7);
            let token = ReceiptToken { record_key: Key(key), id };
            prop_assert_eq!(ReceiptToken::decode(&token.encode(&[1; 32]), &[1; 32]), Some(token));
            prop_assert_eq!(ReceiptToken::decode(&token.encode(&[2; 32]), &[1; 32]), None);
            prop_assert_eq!(ReceiptToken::decode(&text, &[1; 32]), None);
        }
    }
}
