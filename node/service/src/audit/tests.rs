use std::time::Duration;

use super::*;

const KEY: [u8; 32] = [7; 32];

fn sample_entry(method: &str) -> AuditRecord {
    let entry = AuditEntry {
        client: "shop".into(),
        method: method.into(),
        outcome: "OK".into(),
        ..AuditEntry::default()
    };
    AuditRecord::new(entry, None, 0)
}

fn test_config(dir: &tempfile::TempDir) -> AuditConfig {
    AuditConfig {
        file: dir.path().join("audit.jsonl"),
        file_bytes_max: 2_000,
        files_max: 3,
        ..AuditConfig::default()
    }
}

/// Simulates `runs` consecutive node runs, each of which appends `lines` lines.
fn write_across_restarts(config: &AuditConfig, runs: u64, lines: u64) {
    for _ in 0..runs {
        let mut file = AuditFileWriter::open(config, HashChain::new(KEY, "eu-1")).unwrap();
        for _ in 0..lines {
            file.append(&[sample_entry("Revoke")]).unwrap();
        }
    }
}

fn intact_log(last: u64) -> VerifiedLog {
    VerifiedLog { first: 1, last, files: 1, torn: 0, is_first_line_verified: true }
}

fn join_lines(lines: &[impl AsRef<str>]) -> String {
    lines.iter().map(|line| format!("{}\n", line.as_ref())).collect()
}

fn read_lines(path: &std::path::Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn chain_continues_across_restarts_and_rotation() {
    let dir = tempfile::tempdir().unwrap();
    let config = test_config(&dir);
    write_across_restarts(&config, 3, 2);
    assert_eq!(verify(&config.file, KEY).unwrap(), intact_log(6));
    write_across_restarts(&config, 2, 30);
    let verified = verify(&config.file, KEY).unwrap();
    assert_eq!((verified.last, verified.files), (66, 3));
    assert!(verified.first > 1 && verified.is_first_line_verified);
    assert!(matches!(verify(&config.file, [8; 32]), Err(VerifyError::Changed { line: 1, .. })));
    std::fs::remove_file(file::rotated_path(&config.file, 1)).unwrap();
    assert!(matches!(verify(&config.file, KEY), Err(VerifyError::Changed { line: 1, .. })));
}

#[test]
fn editing_removing_moving_or_adding_any_line_is_detected() {
    // The second log has lost its oldest files to rotation.
    for (lines_written, file_bytes_max) in [(5, 1 << 20), (40, 1_000)] {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditConfig { file_bytes_max, ..test_config(&dir) };
        write_across_restarts(&config, 1, lines_written);
        let oldest = file::rotated_path(&config.file, verify(&config.file, KEY).unwrap().files - 1);
        let lines = read_lines(&oldest);
        for index in 0..lines.len() {
            let edited = lines[index].replace("shop", "other");
            let as_format_1 = edited.replace("\"format\":2,", "");
            let replace = |range, new: &[&str]| {
                let mut changed = lines.clone();
                changed.splice::<std::ops::Range<usize>, _>(range, new.iter().map(|line| (*line).to_owned()));
                changed
            };
            let mut changes = vec![
                replace(index..index + 1, &[&edited]),
                replace(0..index + 1, &[&edited]),
                replace(0..index + 1, &[&as_format_1]),
            ];
            for added in [&lines[index], &format!("{edited},"), &edited[..40], "a note", ""] {
                changes.push(replace(index..index, &[added]));
                changes.push(replace(index + 1..index + 1, &[added]));
            }
            if let Some(next) = lines.get(index + 1) {
                changes.push(replace(index..index + 1, &[]));
                changes.push(replace(0..index + 1, &[]));
                changes.push(replace(index..index + 2, &[next, &lines[index]]));
            }
            for changed in changes {
                std::fs::write(&oldest, join_lines(&changed)).unwrap();
                assert!(
                    matches!(verify(&config.file, KEY), Err(VerifyError::Changed { .. })),
                    "{changed:#?}"
                );
            }
        }
    }
}

#[test]
fn recovers_from_truncation_at_any_byte() {
    let dir = tempfile::tempdir().unwrap();
    let config = AuditConfig { file_bytes_max: 1 << 20, ..test_config(&dir) };
    write_across_restarts(&config, 1, 2);
    let text = std::fs::read_to_string(&config.file).unwrap();
    for length in 0..text.len() {
        std::fs::write(&config.file, &text[..length]).unwrap();
        let whole_lines = text[..=length].matches('\n').count() as u64;
        assert_eq!(verify(&config.file, KEY).unwrap().last, whole_lines);
        write_across_restarts(&config, 2, 0);
        write_across_restarts(&config, 1, 2);
        assert_eq!(verify(&config.file, KEY).unwrap(), intact_log(whole_lines + 2), "{length}");
    }
}

#[test]
fn rejects_and_preserves_non_audit_file() {
    let dir = tempfile::tempdir().unwrap();
    let config = test_config(&dir);
    for text in ["something else\n", "something else"] {
        std::fs::write(&config.file, text).unwrap();
        let opened = AuditFileWriter::open(&config, HashChain::new(KEY, "eu-1"));
        assert!(opened.is_err_and(|error| error.contains("move the file away")));
        assert_eq!(std::fs::read_to_string(&config.file).unwrap(), text);
    }
}

/// The fixture was written by a release that used format 1. It contains three lines, a fourth that a crash
/// tore, a line with a 200 KB namespace, and a torn last line that a restart terminated with a line break.
#[test]
fn verifies_and_extends_format_1_log() {
    let key = sojourn_base::security::ClusterKey::parse(&"5a".repeat(32)).unwrap().audit_key();
    let text = zstd::decode_all(&include_bytes!("format-1.jsonl.zst")[..]).unwrap();
    let lines: Vec<&str> = str::from_utf8(&text).unwrap().lines().collect();
    let dir = tempfile::tempdir().unwrap();
    let config = AuditConfig { file_bytes_max: 1 << 20, ..test_config(&dir) };
    for rotated_away in [0, 2] {
        std::fs::write(&config.file, join_lines(&lines[rotated_away..])).unwrap();
        let first = rotated_away as u64 + 1;
        let expected = VerifiedLog { first, torn: 2, is_first_line_verified: first == 1, ..intact_log(4) };
        assert_eq!(verify(&config.file, key).unwrap(), expected);
        AuditFileWriter::open(&config, HashChain::new(key, "eu-1"))
            .unwrap()
            .append(&[sample_entry("Create"), sample_entry("Revoke")])
            .unwrap();
        assert_eq!(verify(&config.file, key).unwrap(), VerifiedLog { last: 6, ..expected });
    }
    std::fs::write(&config.file, join_lines(&lines).replacen("shop", "other", 1)).unwrap();
    assert!(matches!(verify(&config.file, key), Err(VerifyError::Changed { line: 1, .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn on_failure_setting_applies_while_log_is_unwritable() {
    for (on_failure, is_rejected) in
        [(AuditFailureAction::Refuse, true), (AuditFailureAction::Continue, false)]
    {
        let dir = tempfile::tempdir().unwrap();
        let log_dir = dir.path().join("logs");
        std::fs::create_dir(&log_dir).unwrap();
        // Every line triggers a rotation, which fails while the directory is missing.
        let file = log_dir.join("audit.jsonl");
        let config = AuditConfig { file: file.clone(), on_failure, file_bytes_max: 1, files_max: 2 };
        let audit = AuditLog::open(&config, KEY, "eu-1", &Environment::real()).unwrap();
        audit.record(sample_entry("Create").entry);
        let wait_until = async |condition: &dyn Fn() -> bool| {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        wait_until(&|| std::fs::metadata(&file).is_ok_and(|file| file.len() > 0)).await;
        std::fs::remove_dir_all(&log_dir).unwrap();
        audit.record(sample_entry("Revoke").entry);
        wait_until(&|| audit.writer_state.is_failing.load(Ordering::Relaxed)).await;
        assert_eq!(audit.enforce_write_failure_policy().is_err(), is_rejected);
        std::fs::create_dir(&log_dir).unwrap();
        wait_until(&|| {
            audit.enforce_write_failure_policy().is_ok()
                && !audit.writer_state.is_failing.load(Ordering::Relaxed)
        })
        .await;
        assert_eq!(verify(&file, KEY).unwrap().last, 3);
        assert!(read_lines(&file)[1].contains("AuditGap"));
    }
}

#[test]
fn values_beyond_a_limit_are_omitted() {
    for (value_bytes, bytes_left, is_omitted) in
        [(10, 100, false), (10, 10, true), (64 << 10, usize::MAX, true)]
    {
        let values = ChangedValues::new((), "x".repeat(value_bytes));
        let line = serde_json::to_string(&AuditRecord::new(AuditEntry::default(), Some(values), bytes_left))
            .unwrap();
        assert_eq!(line.contains("values_omitted"), is_omitted);
        assert_eq!(line.contains("xxx"), !is_omitted);
    }
}
