//! Reads what a disk really contains, despite bad sectors and failed syncs.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;

const SECTOR_BYTES: u64 = 4 << 10;
/// More in one read suggest an outage of the device, after which the data may be back.
const BAD_SECTORS_MAX: usize = 64;
const READ_ATTEMPTS_MAX: usize = 3;

/// Returns whether the device has failed an operation (`EIO`).
#[must_use]
pub fn is_device_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error())
}

/// Syncs a file, and makes the next reads come from the disk.
///
/// After a failed sync, Linux marks the unwritten pages as clean. They stay readable until the next reboot, and later
/// syncs succeed without writing them.
///
/// # Errors
/// The disk has failed.
pub fn drop_cached_pages(file: &File) -> io::Result<()> {
    // The first sync may report an earlier process's failure.
    file.sync_all().or_else(|_| file.sync_all())?;
    #[cfg(target_os = "linux")]
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?;
    Ok(())
}

/// Fills `buffer`, with zeros for a few unreadable sectors. The caller's checksums then report them as corruption.
///
/// Returns whether the device has reported an error.
pub(super) fn read_around_bad_sectors(
    file: &File,
    mut offset: u64,
    mut buffer: &mut [u8],
) -> io::Result<bool> {
    let error = match read_at(file, offset, buffer) {
        Err(error) if is_device_error(&error) => error,
        result => return result.map(|()| false),
    };
    let unallocated = unallocated_ranges(file);
    let mut bad_sectors = 0;
    while !buffer.is_empty() {
        let length = buffer.len().min((SECTOR_BYTES - offset % SECTOR_BYTES) as usize);
        let (sector, rest) = buffer.split_at_mut(length);
        // The check between the attempts keeps an outage of the whole device from counting as lost data.
        for attempt in 1..=READ_ATTEMPTS_MAX {
            match read_at(file, offset, sector) {
                Ok(()) => break,
                Err(other) if !is_device_error(&other) => return Err(other),
                Err(_) if unallocated.iter().any(|range| range.contains(&offset)) => {
                    sector.fill(0);
                    break;
                }
                Err(_) if bad_sectors == BAD_SECTORS_MAX || !has_readable_sector(file)? => return Err(error),
                Err(_) => sector.fill(0),
            }
            bad_sectors += usize::from(attempt == READ_ATTEMPTS_MAX);
        }
        offset += length as u64;
        buffer = rest;
    }
    sojourn_base::warn!(bad_sectors, "the disk returned a read error; replace it");
    Ok(true)
}

/// Returns the ranges that have no place on the disk, and therefore no synced data.
///
/// After a failed write, ext4 can fail all reads of such a range until it is mounted again, and then returns zeros.
#[cfg(target_os = "linux")]
fn unallocated_ranges(file: &File) -> Vec<Range<u64>> {
    // If the file system cannot list them, they count as bad sectors.
    let extents = fiemap::Fiemap::new(file).map_while(Result::ok);
    extents
        .filter(|extent| extent.fe_flags.contains(fiemap::FiemapExtentFlags::DELALLOC))
        .map(|extent| extent.fe_logical..extent.fe_logical.saturating_add(extent.fe_length))
        .collect()
}

#[cfg(not(target_os = "linux"))]
fn unallocated_ranges(_: &File) -> Vec<Range<u64>> {
    Vec::new()
}

fn has_readable_sector(file: &File) -> io::Result<bool> {
    drop_cached_pages(file)?;
    let last = file.metadata()?.len().saturating_sub(1);
    Ok([0, last / 2].into_iter().any(|offset| read_at(file, offset, &mut [0]).is_ok()))
}

fn read_at(mut file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(buffer)
}
