use std::os::unix::fs::PermissionsExt;

use proptest::prelude::*;
use sojourn_client::export_types::{ExportChunk, ExportedRecord, FileHeader};

use super::error::ExportFileError;
use super::file::{ExportReader, ExportWriter};
use super::*;

const KEY: ExportEncryptionKey = ExportEncryptionKey([7; 32]);

fn chunk_with_record(bytes: &[u8]) -> ExportChunk {
    let record = ExportedRecord { state: bytes.to_vec().into(), ..ExportedRecord::default() };
    ExportChunk { records: vec![record], ..ExportChunk::default() }
}

fn encode_export(chunks: &[ExportChunk]) -> Vec<u8> {
    let header = FileHeader { namespace: "shop".into(), began_at_ms: 5, ..FileHeader::default() };
    let mut file = ExportWriter::new(Vec::new(), &KEY, header).unwrap();
    chunks.iter().for_each(|chunk| file.write_chunk(chunk).unwrap());
    file.finish().unwrap()
}

fn decode_export(
    file: &[u8],
    key: &ExportEncryptionKey,
) -> Result<(FileHeader, Vec<ExportChunk>), ExportFileError> {
    let mut reader = ExportReader::new(file, key)?;
    let mut chunks = Vec::new();
    while let Some(chunk) = reader.next_chunk()? {
        chunks.push(chunk);
    }
    Ok((reader.header, chunks))
}

/// Returns the offset at which the header ends, followed by the offset at which each chunk ends.
fn part_end_offsets(file: &[u8]) -> Vec<usize> {
    let mut ends = Vec::new();
    let mut offset = 16;
    while offset < file.len() {
        offset += 4 + u32::from_be_bytes(file[offset..offset + 4].try_into().unwrap()) as usize;
        ends.push(offset);
    }
    ends
}

proptest! {
    #[test]
    fn files_round_trip(states in proptest::collection::vec(any::<Vec<u8>>(), 0..8)) {
        let chunks: Vec<_> = states.iter().map(|state| chunk_with_record(state)).collect();
        let (header, read) = decode_export(&encode_export(&chunks), &KEY).unwrap();
        prop_assert_eq!((header.namespace.as_str(), header.began_at_ms), ("shop", 5));
        prop_assert_eq!(read, chunks);
    }

    #[test]
    fn fuzz_detects_bit_flip_at_any_position(place: prop::sample::Index, bit in 0..8_u8) {
        let mut file = encode_export(&[chunk_with_record(b"one"), chunk_with_record(b"two")]);
        let place = place.index(file.len());
        file[place] ^= 1 << bit;
        prop_assert!(decode_export(&file, &KEY).is_err());
    }

    #[test]
    fn fuzz_detects_truncation_at_any_position(place: prop::sample::Index) {
        let mut file = encode_export(&[chunk_with_record(b"one"), chunk_with_record(b"two")]);
        file.truncate(place.index(file.len()));
        let cut = decode_export(&file, &KEY);
        prop_assert!(matches!(cut, Err(ExportFileError::Truncated | ExportFileError::NotAnExport)), "{cut:?}");
    }

    #[test]
    fn fuzz_arbitrary_bytes_never_panic(bytes: Vec<u8>) {
        prop_assert!(decode_export(&bytes, &KEY).is_err());
        prop_assert!(decode_export(&[b"SOJOURN-EXPORT\x00\x01", &bytes[..]].concat(), &KEY).is_err());
    }
}

#[test]
fn detects_removed_swapped_repeated_or_inserted_chunks() {
    let file =
        encode_export(&[chunk_with_record(b"one"), chunk_with_record(b"two"), chunk_with_record(b"thr")]);
    let ends = part_end_offsets(&file);
    let part = |number: usize| &file[ends[number]..ends[number + 1]];
    let head = &file[..ends[0]];
    let last = part(3);
    let decode_parts = |parts: &[&[u8]]| decode_export(&parts.concat(), &KEY).map(|(_, chunks)| chunks.len());
    assert!(matches!(decode_parts(&[head, part(0), part(1), part(2), last]), Ok(3)));
    assert!(
        matches!(decode_parts(&[head, part(0), part(2), last]), Err(ExportFileError::Corrupt)),
        "a missing chunk must be detected"
    );
    assert!(
        matches!(decode_parts(&[head, part(1), part(0), part(2), last]), Err(ExportFileError::Corrupt)),
        "swapped"
    );
    assert!(
        matches!(decode_parts(&[head, part(0), part(0), part(2), last]), Err(ExportFileError::Corrupt)),
        "repeated"
    );
    assert!(
        matches!(decode_parts(&[head, part(0), part(1), part(2)]), Err(ExportFileError::Truncated)),
        "a missing final part must be detected"
    );
    assert!(
        matches!(decode_parts(&[head, part(0), part(1), part(2), last, last]), Err(ExportFileError::Corrupt)),
        "more"
    );
    let other =
        encode_export(&[chunk_with_record(b"one"), chunk_with_record(b"two"), chunk_with_record(b"thr")]);
    let foreign = &other[ends[0]..ends[1]];
    assert!(
        matches!(decode_parts(&[head, foreign, part(1), part(2), last]), Err(ExportFileError::Corrupt)),
        "a chunk from another file must be detected"
    );
}

#[test]
fn distinguishes_wrong_key_version_and_file_type() {
    let mut file = encode_export(&[chunk_with_record(b"one")]);
    assert!(matches!(decode_export(&file, &ExportEncryptionKey([8; 32])), Err(ExportFileError::WrongKey)));
    assert!(matches!(decode_export(b"PK\x03\x04 something else", &KEY), Err(ExportFileError::NotAnExport)));
    assert!(!file.windows(3).any(|bytes| bytes == b"one"), "the file must not contain plaintext");
    file[15] = 2;
    assert!(matches!(
        decode_export(&file, &KEY),
        Err(ExportFileError::UnsupportedVersion { file_version: 2, supported_version: 1 })
    ));
    let mut huge = encode_export(&[]);
    let at = part_end_offsets(&huge)[0];
    huge[at] = 0xff;
    assert!(matches!(decode_export(&huge, &KEY), Err(ExportFileError::SizeLimitExceeded { .. })));
}

#[test]
fn key_file_is_owner_only_and_never_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("export.key");
    ExportEncryptionKey::generate_file(&path).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    let key = ExportEncryptionKey::read(&path).unwrap();
    assert_ne!(key.0, [0; 32]);
    assert!(
        matches!(ExportEncryptionKey::generate_file(&path), Err(ExportFileError::Io(_))),
        "an existing key file must not be overwritten"
    );
    for text in ["", "secret-but-short", &"0g".repeat(32), &"+f".repeat(32)] {
        std::fs::write(&path, text).unwrap();
        assert!(matches!(ExportEncryptionKey::read(&path), Err(ExportFileError::MalformedEncryptionKey)));
    }
}
