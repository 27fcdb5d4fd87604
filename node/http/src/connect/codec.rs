//! Converts requests from their Connect encodings to binary protobuf.

use serde::de::DeserializeSeed;
use serde_path_to_error::Track;
use sojourn_base::status::Failure;

use super::json_error::invalid_json;
use super::json_reader::MessageReader;
use super::json_size::check_json_size;
use super::schema::Method;
use crate::response::JSON;

const PROTO: &str = "application/proto";

/// The encoding of a Connect request and its response.
#[derive(Clone, Copy)]
pub(super) enum Codec {
    Json,
    Proto,
}

impl Codec {
    pub(super) fn from_media_type(media_type: &str) -> Option<Self> {
        [Self::Json, Self::Proto].into_iter().find(|codec| codec.media_type() == media_type)
    }

    pub(super) fn media_type(self) -> &'static str {
        match self {
            Self::Json => JSON,
            Self::Proto => PROTO,
        }
    }

    /// Returns a request body as binary protobuf. A body that is already binary is left to the service to validate.
    pub(super) fn decode_request(self, method: &Method, body: &[u8]) -> Result<Vec<u8>, Failure> {
        if matches!(self, Self::Proto) {
            return Ok(body.to_vec());
        }
        check_json_size(body)?;
        // Windows tools start a file with a byte order mark, which RFC 8259 allows a parser to ignore.
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let mut message = Vec::with_capacity(body.len());
        let mut json = serde_json::Deserializer::from_slice(body);
        let read = MessageReader(&method.request, &mut message).deserialize(&mut json);
        let Err(error) = read.and_then(|()| json.end()) else { return Ok(message) };
        // Tracking the path allocates for every key, so only an invalid request pays for it.
        let mut track = Track::new();
        let mut json = serde_json::Deserializer::from_slice(body);
        let tracked = serde_path_to_error::Deserializer::new(&mut json, &mut track);
        message.clear();
        drop(MessageReader(&method.request, &mut message).deserialize(tracked));
        Err(invalid_json(&method.descriptor.input(), &error, &track.path()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, LazyLock};

    use proptest::prelude::*;
    use prost::Message;
    use sojourn_proto::session::v1::UpdateRequest;

    use super::super::Schema;
    use super::*;

    static UPDATE: LazyLock<Arc<Method>> = LazyLock::new(|| {
        Schema::load().unwrap().method("/sojourn.session.v1.SessionService/Update").unwrap().clone()
    });

    fn decode(codec: Codec, body: &[u8]) -> Result<UpdateRequest, String> {
        let message = codec.decode_request(&UPDATE, body).map_err(|failure| failure.into_error().message)?;
        Ok(UpdateRequest::decode(&message[..]).unwrap())
    }

    #[test]
    fn accepts_both_field_name_styles_and_both_integer_forms() {
        let camel = decode(Codec::Json, br#"{"sessionId": "a", "idleTimeoutMs": "0"}"#).unwrap();
        let snake =
            decode(Codec::Json, "\u{feff}{\"session_id\": \"a\", \"idle_timeout_ms\": 0}\r\n".as_bytes());
        assert_eq!((camel.session_id.as_str(), camel.idle_timeout_ms), ("a", Some(0)));
        assert_eq!(snake, Ok(camel));
    }

    #[test]
    fn integers_with_a_fraction_or_an_exponent_are_not_rounded() {
        let timeout = |number| decode(Codec::Json, format!(r#"{{"idleTimeoutMs": {number}}}"#).as_bytes());
        assert_eq!(timeout("9007199254740991.0").unwrap().idle_timeout_ms, Some(9_007_199_254_740_991));
        assert_eq!(timeout(r#""6\u00654""#).unwrap().idle_timeout_ms, Some(60_000));
        assert!(timeout("4503599627370497.5").unwrap_err().contains("`idleTimeoutMs`: expected an unsigned"));
    }

    #[test]
    fn errors_locate_the_problem_without_repeating_values() {
        for (body, expected) in [
            (r#"{"sesionId": "SECRET"}"#, "unknown field `sesionId` at line 1 column 11"),
            (r#"{"SECRETSECRETSECRETSECRET": 1}"#, "unknown field at line 1"),
            (r#"{"touch": "SECRET"}"#, "wrong type or format at line 1 column 18"),
            (r#"{"options": {"consistency": "SECRET"}}"#, "wrong type or format"),
            (r#"{"changes": {"setAttributes": {"a": "SECRET"}}}"#, "wrong type or format"),
            (r#"{"touch": null, "touch": true}"#, "duplicate field `touch`"),
            (r#"{"changes": {"addCounters": {"SECRET": 1, "SECRE\u0054": 2}}}"#, "duplicate key"),
            (r#"{"sessionId": "SECRET"} {}"#, "trailing characters"),
            ("", "EOF"),
        ] {
            let error = decode(Codec::Json, body.as_bytes()).unwrap_err();
            assert!(error.contains(expected) && !error.contains("SECRET"), "{error}");
        }
    }

    proptest! {
        #[test]
        fn fuzz_accepted_bodies_are_valid_requests(bytes: Vec<u8>, place: prop::sample::Index, byte: u8) {
            let _ = decode(Codec::Json, &bytes);
            let mut json = br#"{"changes":{"addCounters":{"n":"-1"},"setAttributes":{"a":{"data":"AA=="}}}}"#.to_vec();
            *place.get_mut(&mut json) = byte;
            let _ = decode(Codec::Json, &json);
        }
    }
}
