//! Writes past the page cache (`O_DIRECT`). Filling the cache took a quarter of a daemon's processor time in an initial sync.

use std::fs::File;
use std::io::{self, ErrorKind, Seek, Write};

use headwater_model::limits::MIB;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

use crate::aligned::{self, ALIGNMENT};

/// A smaller file is cheaper through the cache, since a direct write and the sync after it each wait for the disk.
const LEAST_BYTES: usize = MIB;

/// Writes all bytes to a new file. The last partial sector goes through the cache, and so does whatever the file system does
/// not take directly. The caller still has to sync the file.
pub fn write_all(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    let flags = fcntl_getfl(&file)?;
    if bytes.len() >= LEAST_BYTES && fcntl_setfl(&file, flags | OFlags::DIRECT).is_ok() {
        match write_sectors(file, &bytes[..bytes.len() - bytes.len() % ALIGNMENT]) {
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {}
            written => written?,
        }
        fcntl_setfl(&file, flags)?;
    }
    let written = file.stream_position()? as usize;
    file.write_all(&bytes[written..])
}

fn write_sectors(file: &mut File, sectors: &[u8]) -> io::Result<()> {
    if aligned::is_aligned(sectors) {
        return file.write_all(sectors);
    }
    let mut copy = aligned::buffer(sectors.len());
    copy.extend_from_slice(sectors);
    file.write_all(&copy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_and_address_gives_the_same_file_on_a_disk_and_in_memory() {
        let mut noise = aligned::buffer(2 * LEAST_BYTES);
        noise.resize(2 * LEAST_BYTES, 0);
        blake3::Hasher::new().finalize_xof().fill(&mut noise);
        assert!(aligned::is_aligned(&noise));
        for directory in [std::env::temp_dir(), "/dev/shm".into()] {
            for len in [0, 1, LEAST_BYTES - 1, LEAST_BYTES, LEAST_BYTES + ALIGNMENT + 1] {
                for bytes in [&noise[..len], &noise[1..=len]] {
                    let mut file = tempfile::NamedTempFile::new_in(&directory).unwrap();
                    write_all(file.as_file_mut(), bytes).unwrap();
                    assert!(std::fs::read(file.path()).unwrap() == bytes, "{len} in {directory:?}");
                }
            }
        }
    }
}
