//! Variable-length integers (LEB128, as in protobuf). Each byte stores 7 bits, least significant first, and
//! its high bit is set if more bytes follow.

/// An error from decoding a varint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VarintError {
    /// The input ends in the middle of the integer.
    Truncated,
    /// The integer has more than 64 bits, or does not fit its field.
    Overflow,
}

/// Appends `value` as a varint. It takes 1 byte below 128, 2 bytes below 16,384, and at most 10 bytes.
#[allow(clippy::cast_possible_truncation)]
pub fn write_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Reads a varint from the front of `rest`, and advances past it. Overlong encodings are accepted.
pub fn read_varint(rest: &mut &[u8]) -> Result<u64, VarintError> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let (byte, tail) = rest.split_first().ok_or(VarintError::Truncated)?;
        *rest = tail;
        let bits = u64::from(byte & 0x7f);
        // The tenth byte has room for only the 64th bit.
        if shift == 63 && bits > 1 {
            return Err(VarintError::Overflow);
        }
        value |= bits << shift;
        if byte & 0x80 == 0 {
            return Ok(value);
        }
    }
    Err(VarintError::Overflow)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn integers_round_trip_and_truncation_is_detected(value: u64) {
            let mut out = Vec::new();
            write_varint(&mut out, value);
            prop_assert_eq!(read_varint(&mut &out[..]), Ok(value));
            prop_assert_eq!(read_varint(&mut &out[..out.len() - 1]), Err(VarintError::Truncated));
        }
    }

    #[test]
    fn rejects_more_than_64_bits() {
        let mut bytes = [0xff_u8; 10];
        bytes[9] = 1;
        assert_eq!(read_varint(&mut &bytes[..]), Ok(u64::MAX));
        bytes[9] = 2;
        assert_eq!(read_varint(&mut &bytes[..]), Err(VarintError::Overflow));
        assert_eq!(read_varint(&mut &[0x80_u8; 11][..]), Err(VarintError::Overflow));
    }
}
