use std::collections::BTreeMap;
use std::path::Path;

use super::*;

fn write(log: &LogFiles, number: u64, byte: u8, bytes: usize) {
    log.write(&[(number, Some(vec![byte; bytes]))]).unwrap();
}

fn content(log: &LogFiles) -> BTreeMap<u64, (u8, usize)> {
    let numbers = log.numbers(0, u128::MAX, usize::MAX).into_iter();
    numbers
        .map(|number| (number, log.block(number).unwrap().unwrap()))
        .map(|(n, it)| (n, (it[0], it.len())))
        .collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Applies `modify` to the contents of the newest log file, to truncate or corrupt it.
fn damage(directory: &Path, how: impl Fn(&mut Vec<u8>)) {
    let newest = files(directory).pop().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    how(&mut bytes);
    fs::write(newest, bytes).unwrap();
}

#[test]
fn blocks_outlive_restarts_and_old_files_go_with_their_last_block() {
    let directory = tempfile::tempdir().unwrap();
    let mut expected = BTreeMap::new();
    let mut files_max = 0;
    for round in 0..6_u64 {
        let log = LogFiles::open(directory.path()).unwrap();
        assert_eq!(content(&log), expected);
        for number in round * 10..round * 10 + 10 {
            write(&log, number, number as u8, 1 << 20);
            expected.insert(number, (number as u8, 1 << 20));
            // Rewrite an earlier block, as the cleanup of a released partition does.
            if let Some(earlier) = number.checked_sub(12) {
                write(&log, earlier, 200, 10);
                expected.insert(earlier, (200, 10));
            }
            if let Some(old) = number.checked_sub(20) {
                log.write(&[(old, None)]).unwrap();
                expected.remove(&old);
            }
        }
        files_max = files_max.max(files(directory.path()).len());
    }
    let log = LogFiles::open(directory.path()).unwrap();
    assert_eq!(content(&log), expected);
    assert!((2..=6).contains(&files_max), "{files_max} files for 20 blocks");
    log.write(&expected.keys().map(|number| (*number, None)).collect::<Vec<_>>()).unwrap();
    drop(log);
    assert_eq!(
        content(&LogFiles::open(directory.path()).unwrap()),
        BTreeMap::new(),
        "what was removed is back"
    );
}

#[test]
fn an_interrupted_end_is_cut_off_and_writing_goes_on() {
    for cut in [1, 30, 60, 130, 170] {
        let directory = tempfile::tempdir().unwrap();
        let log = LogFiles::open(directory.path()).unwrap();
        write(&log, 1, 1, 50);
        log.sync().unwrap();
        (2..=4).for_each(|number| write(&log, number, number as u8, 50));
        drop(log);
        damage(directory.path(), |bytes| bytes.truncate(bytes.len() - cut));
        let kept = if cut < 99 { 3 } else { 2 };
        for round in 0..3 {
            let log = LogFiles::open(directory.path()).unwrap();
            let numbers: Vec<_> = content(&log).into_keys().collect();
            assert_eq!(
                numbers,
                (1..=kept).chain(10..10 + round).collect::<Vec<_>>(),
                "cut {cut}, round {round}"
            );
            write(&log, 10 + round, 7, 50);
        }
    }
}

#[test]
fn what_was_written_after_a_torn_block_does_not_come_back() {
    let directory = tempfile::tempdir().unwrap();
    let log = LogFiles::open(directory.path()).unwrap();
    (1..=4).for_each(|number| write(&log, number, 1, 1_000));
    drop(log);
    // Simulate the operating system writing later pages before earlier ones.
    damage(directory.path(), |bytes| bytes[1_500..1_600].fill(0));
    for _ in 0..2 {
        let log = LogFiles::open(directory.path()).unwrap();
        assert_eq!(content(&log).into_keys().collect::<Vec<_>>(), [1]);
    }
}

#[test]
fn damage_of_what_was_synced_costs_that_block_alone() {
    let directory = tempfile::tempdir().unwrap();
    let log = LogFiles::open(directory.path()).unwrap();
    (1..=3).for_each(|number| write(&log, number, 1, 1_000));
    log.sync().unwrap();
    write(&log, 4, 1, 1_000);
    drop(log);
    damage(directory.path(), |bytes| bytes[1_500] ^= 1);
    let log = LogFiles::open(directory.path()).unwrap();
    assert!(matches!(log.block(2), Err(StoreError::Corrupt { .. })));
    assert!([1, 3, 4].iter().all(|number| log.block(*number).unwrap().is_some()));
}
