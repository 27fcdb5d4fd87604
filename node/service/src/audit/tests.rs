use super::*;

const KEY: [u8; 32] = [7; 32];

fn entry(method: &str) -> Entry {
    Entry { client: "shop".into(), method: method.into(), outcome: "OK".into(), ..Entry::default() }
}

fn config(dir: &tempfile::TempDir) -> AuditConfig {
    AuditConfig {
        file: dir.path().join("audit.jsonl"),
        file_bytes_max: 2_000,
        files_max: 3,
        ..AuditConfig::default()
    }
}

/// Simulates `runs` consecutive node runs, each of which appends `lines` lines.
fn write_all(config: &AuditConfig, processes: u64, lines: u64) {
    for _ in 0..processes {
        let mut file = LogFile::open(config, Chain::new(KEY, "eu-1")).unwrap();
        for _ in 0..lines {
            file.append(&[entry("Revoke")]).unwrap();
        }
    }
}

fn whole(last: u64) -> Verified {
    Verified { first: 1, last, files: 1, torn: 0, first_is_verified: true }
}

fn joined(lines: &[impl AsRef<str>]) -> String {
    lines.iter().map(|line| format!("{}\n", line.as_ref())).collect()
}

fn lines_of(path: &std::path::Path) -> Vec<String> {
    std::fs::read_to_string(path).unwrap().lines().map(str::to_owned).collect()
}

#[test]
fn a_log_goes_on_over_restarts_and_files_and_keeps_the_newest() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(&dir);
    write_all(&config, 3, 2);
    assert_eq!(verify(&config.file, KEY).unwrap(), whole(6));
    write_all(&config, 2, 30);
    let verified = verify(&config.file, KEY).unwrap();
    assert_eq!((verified.last, verified.files), (66, 3));
    assert!(verified.first > 1 && verified.first_is_verified);
    assert!(matches!(verify(&config.file, [8; 32]), Err(VerifyError::Changed { line: 1, .. })));
    std::fs::remove_file(file::older(&config.file, 1)).unwrap();
    assert!(matches!(verify(&config.file, KEY), Err(VerifyError::Changed { line: 1, .. })));
}

#[test]
fn editing_removing_moving_or_adding_any_line_is_detected() {
    // The second log has lost its oldest files to rotation.
    for (lines_written, file_bytes_max) in [(5, 1 << 20), (40, 1_000)] {
        let dir = tempfile::tempdir().unwrap();
        let config = AuditConfig { file_bytes_max, ..config(&dir) };
        write_all(&config, 1, lines_written);
        let oldest = file::older(&config.file, verify(&config.file, KEY).unwrap().files - 1);
        let lines = lines_of(&oldest);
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
                std::fs::write(&oldest, joined(&changed)).unwrap();
                assert!(
                    matches!(verify(&config.file, KEY), Err(VerifyError::Changed { .. })),
                    "{changed:#?}"
                );
            }
        }
    }
}

#[test]
fn a_crash_at_any_byte_of_a_line_blocks_no_later_start() {
    let dir = tempfile::tempdir().unwrap();
    let config = AuditConfig { file_bytes_max: 1 << 20, ..config(&dir) };
    write_all(&config, 1, 2);
    let text = std::fs::read_to_string(&config.file).unwrap();
    for length in 0..text.len() {
        std::fs::write(&config.file, &text[..length]).unwrap();
        let whole_lines = text[..=length].matches('\n').count() as u64;
        assert_eq!(verify(&config.file, KEY).unwrap().last, whole_lines);
        write_all(&config, 2, 0);
        write_all(&config, 1, 2);
        assert_eq!(verify(&config.file, KEY).unwrap(), whole(whole_lines + 2), "{length}");
    }
}

#[test]
fn another_file_is_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let config = config(&dir);
    for text in ["something else\n", "something else"] {
        std::fs::write(&config.file, text).unwrap();
        let opened = LogFile::open(&config, Chain::new(KEY, "eu-1"));
        assert!(opened.is_err_and(|error| error.contains("move the file away")));
        assert_eq!(std::fs::read_to_string(&config.file).unwrap(), text);
    }
}

/// The fixture was written by a release that used format 1. It contains three lines, a fourth that a crash
/// tore, a line with a 200 KB namespace, and a torn last line that a restart terminated with a line break.
#[test]
fn a_log_of_format_1_verifies_and_continues() {
    let key = sojourn_base::security::ClusterKey::parse(&"5a".repeat(32)).unwrap().audit_key();
    let text = zstd::decode_all(&include_bytes!("format-1.jsonl.zst")[..]).unwrap();
    let lines: Vec<&str> = str::from_utf8(&text).unwrap().lines().collect();
    let dir = tempfile::tempdir().unwrap();
    let config = AuditConfig { file_bytes_max: 1 << 20, ..config(&dir) };
    for rotated_away in [0, 2] {
        std::fs::write(&config.file, joined(&lines[rotated_away..])).unwrap();
        let first = rotated_away as u64 + 1;
        let expected = Verified { first, torn: 2, first_is_verified: first == 1, ..whole(4) };
        assert_eq!(verify(&config.file, key).unwrap(), expected);
        LogFile::open(&config, Chain::new(key, "eu-1"))
            .unwrap()
            .append(&[entry("Create"), entry("Revoke")])
            .unwrap();
        assert_eq!(verify(&config.file, key).unwrap(), Verified { last: 6, ..expected });
    }
    std::fs::write(&config.file, joined(&lines).replacen("shop", "other", 1)).unwrap();
    assert!(matches!(verify(&config.file, key), Err(VerifyError::Changed { line: 1, .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_refused_or_go_on_while_the_log_cannot_be_written() {
    for (on_failure, is_refused) in [(OnFailure::Refuse, true), (OnFailure::Continue, false)] {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("logs");
        std::fs::create_dir(&folder).unwrap();
        // Every line triggers a rotation, which fails while the directory is missing.
        let file = folder.join("audit.jsonl");
        let config = AuditConfig { file: file.clone(), on_failure, file_bytes_max: 1, files_max: 2 };
        let audit = Audit::open(&config, KEY, "eu-1", &Environment::real()).unwrap();
        audit.record(entry("Create"));
        let until = async |condition: &dyn Fn() -> bool| {
            while !condition() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        until(&|| std::fs::metadata(&file).is_ok_and(|file| file.len() > 0)).await;
        std::fs::remove_dir_all(&folder).unwrap();
        audit.record(entry("Revoke"));
        until(&|| audit.state.has_failed.load(Ordering::Relaxed)).await;
        assert_eq!(audit.admit().is_err(), is_refused);
        std::fs::create_dir(&folder).unwrap();
        until(&|| audit.admit().is_ok() && !audit.state.has_failed.load(Ordering::Relaxed)).await;
        assert_eq!(verify(&file, KEY).unwrap().last, 2);
    }
}
