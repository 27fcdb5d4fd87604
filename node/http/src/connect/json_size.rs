//! Limits the structure of a JSON body before it is parsed. Each object and value takes memory in the decoded
//! request, however short it is.

use sojourn_base::status::{Failure, Reason};

/// A valid request has at most 16,384 objects each for attributes and sets, and a few others.
const OBJECTS_MAX: usize = 40_000;
/// The largest configurable session can store about 210,000 set members.
const VALUES_MAX: usize = 400_000;

pub(super) fn check_json_size(json: &[u8]) -> Result<(), Failure> {
    let (objects, values) = count_objects_and_values(json);
    for (what, actual, limit) in [("objects", objects, OBJECTS_MAX), ("values", values, VALUES_MAX)] {
        if actual > limit {
            let message = format!("the body has {actual} JSON {what}, but the limit is {limit}");
            let failure = Failure::new(Reason::LimitExceeded, message).with_metadata("field", "body");
            return Err(failure.with_metadata("limit", limit).with_metadata("actual", actual));
        }
    }
    Ok(())
}

/// Counts the objects, and the values that contain no other value. A comma separates each two of those.
fn count_objects_and_values(json: &[u8]) -> (usize, usize) {
    let mut objects = 0;
    let mut values = 1;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match (byte, is_in_string) {
            (b'"', _) => is_in_string = !is_in_string,
            (b'\\', true) => _ = bytes.next(),
            (b'{', false) => objects += 1,
            (b',', false) => values += 1,
            _ => {}
        }
    }
    (objects, values)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    proptest! {
        #[test]
        fn fuzz_strings_neither_add_nor_hide_structure(
            texts in prop::collection::vec(r#"[\\"{},é\n]{0,6}"#, 1..9),
            random: Vec<u8>,
        ) {
            let json: Value = texts.iter().map(|text| json!({ text: [text, []] })).collect();
            let counts = count_objects_and_values(json.to_string().as_bytes());
            prop_assert_eq!(counts, (texts.len(), 2 * texts.len()));
            prop_assert!(check_json_size(&random).is_ok());
        }
    }
}
