use std::collections::BTreeMap;
use std::path::Path;

use super::*;

fn write_block(log: &LogFiles, number: u64, byte: u8, bytes: usize) {
    log.append_block_changes(&[(number, Some(vec![byte; bytes]))]).unwrap();
}

fn summarize_blocks(log: &LogFiles) -> BTreeMap<u64, (u8, usize)> {
    let numbers = log.block_numbers_in_range(0, u128::MAX, usize::MAX).into_iter();
    numbers
        .map(|number| (number, log.read_block(number).unwrap().unwrap()))
        .map(|(n, it)| (n, (it[0], it.len())))
        .collect()
}

fn list_files(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Applies `modify` to the contents of the newest log file, to truncate or corrupt it.
fn corrupt_newest_file(directory: &Path, modify: impl Fn(&mut Vec<u8>)) {
    let newest = list_files(directory).pop().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    modify(&mut bytes);
    fs::write(newest, bytes).unwrap();
}

#[test]
fn blocks_survive_restarts_and_obsolete_files_are_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let mut expected = BTreeMap::new();
    let mut files_max = 0;
    for round in 0..6_u64 {
        let log = LogFiles::open(directory.path()).unwrap();
        assert_eq!(summarize_blocks(&log), expected);
        for number in round * 10..round * 10 + 10 {
            write_block(&log, number, number as u8, 1 << 20);
            expected.insert(number, (number as u8, 1 << 20));
            // Rewrite an earlier block, as the cleanup of a released partition does.
            if let Some(earlier) = number.checked_sub(12) {
                write_block(&log, earlier, 200, 10);
                expected.insert(earlier, (200, 10));
            }
            if let Some(old) = number.checked_sub(20) {
                log.append_block_changes(&[(old, None)]).unwrap();
                expected.remove(&old);
            }
        }
        files_max = files_max.max(list_files(directory.path()).len());
    }
    let log = LogFiles::open(directory.path()).unwrap();
    assert_eq!(summarize_blocks(&log), expected);
    assert!((2..=6).contains(&files_max), "{files_max} files for 20 blocks");
    log.append_block_changes(&expected.keys().map(|number| (*number, None)).collect::<Vec<_>>()).unwrap();
    drop(log);
    assert_eq!(
        summarize_blocks(&LogFiles::open(directory.path()).unwrap()),
        BTreeMap::new(),
        "removed blocks must not reappear"
    );
}

#[test]
fn erased_block_is_not_mistaken_for_a_torn_write() {
    let directory = tempfile::tempdir().unwrap();
    let log = LogFiles::open(directory.path()).unwrap();
    (1..=3).for_each(|number| write_block(&log, number, number as u8, 50));
    log.append_block_changes(&[(1, None), (2, Some(vec![9; 20]))]).unwrap();
    log.erase_dead_blocks().unwrap();
    drop(log);
    let file = fs::read(&list_files(directory.path())[0]).unwrap();
    assert_eq!([1, 2, 3].map(|byte| file.windows(50).any(|it| it == [byte; 50])), [false, false, true]);
    assert_eq!(
        summarize_blocks(&LogFiles::open(directory.path()).unwrap()),
        [(2, (9, 20)), (3, (3, 50))].into()
    );
}

#[test]
fn torn_tail_is_truncated_and_writes_continue() {
    for cut in [1, 30, 60, 130, 170] {
        let directory = tempfile::tempdir().unwrap();
        let log = LogFiles::open(directory.path()).unwrap();
        write_block(&log, 1, 1, 50);
        log.sync().unwrap();
        (2..=4).for_each(|number| write_block(&log, number, number as u8, 50));
        drop(log);
        corrupt_newest_file(directory.path(), |bytes| bytes.truncate(bytes.len() - cut));
        let surviving_blocks = if cut < 99 { 3 } else { 2 };
        for round in 0..3 {
            let log = LogFiles::open(directory.path()).unwrap();
            let numbers: Vec<_> = summarize_blocks(&log).into_keys().collect();
            assert_eq!(
                numbers,
                (1..=surviving_blocks).chain(10..10 + round).collect::<Vec<_>>(),
                "truncation {cut}, round {round}"
            );
            write_block(&log, 10 + round, 7, 50);
        }
    }
}

#[test]
fn discards_frames_after_a_torn_block() {
    let directory = tempfile::tempdir().unwrap();
    let log = LogFiles::open(directory.path()).unwrap();
    (1..=4).for_each(|number| write_block(&log, number, 1, 1_000));
    drop(log);
    // Simulate the operating system writing later pages before earlier ones.
    corrupt_newest_file(directory.path(), |bytes| bytes[1_500..1_600].fill(0));
    for _ in 0..2 {
        let log = LogFiles::open(directory.path()).unwrap();
        assert_eq!(summarize_blocks(&log).into_keys().collect::<Vec<_>>(), [1]);
    }
}

#[test]
fn corruption_of_synced_block_loses_only_that_block() {
    let directory = tempfile::tempdir().unwrap();
    let log = LogFiles::open(directory.path()).unwrap();
    (1..=3).for_each(|number| write_block(&log, number, 1, 1_000));
    log.sync().unwrap();
    write_block(&log, 4, 1, 1_000);
    drop(log);
    corrupt_newest_file(directory.path(), |bytes| bytes[1_500] ^= 1);
    let log = LogFiles::open(directory.path()).unwrap();
    assert!(matches!(log.read_block(2), Err(StoreError::Corrupt { .. })));
    assert!([1, 3, 4].iter().all(|number| log.read_block(*number).unwrap().is_some()));
}
