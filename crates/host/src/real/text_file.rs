//! Small files that people edit: settings, keys, passwords, certificates.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use headwater_model::limits::TEXT_FILE_MAX_BYTES;
use headwater_model::written::{self, NotText};

/// Reads such a file as [`written::text`] does. The error says what is wrong with the file, but never quotes it.
pub fn read_text(path: &Path) -> io::Result<String> {
    written::text(&read(path)?).map_err(invalid_data)
}

/// Reads a file of certificates or keys in PEM. Text between them is ignored, so it may have any encoding.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = read(path)?;
    match written::text(&bytes) {
        Ok(text) => Ok(text.into_bytes()),
        Err(error @ NotText::TooLarge) => Err(invalid_data(error)),
        Err(_) => Ok(bytes),
    }
}

/// Reads only one byte more than allowed, which shows that a file is too large: a pipe or a device has no size.
fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let most = TEXT_FILE_MAX_BYTES as u64 + 1;
    File::open(path)?.take(most).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn invalid_data(error: NotText) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_any_encoding_are_read_up_to_their_limit() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        std::fs::write(&path, b"\xff\xfea\0\r\0\n\0").unwrap();
        assert_eq!(read_text(&path).unwrap(), "a\n");
        assert_eq!(read_pem(&path).unwrap(), b"a\n");
        // A certificate's description in an older encoding.
        std::fs::write(&path, b"Soci\xe9t\xe9\n-----BEGIN").unwrap();
        let error = read_text(&path).unwrap_err().to_string();
        assert!(
            error.contains("line 1") && error.contains("save the file as UTF-8"),
            "{error}"
        );
        assert_eq!(read_pem(&path).unwrap(), b"Soci\xe9t\xe9\n-----BEGIN");
        File::create(&path).unwrap().set_len(1 << 40).unwrap();
        for error in [read_text(&path).unwrap_err(), read_pem(&path).unwrap_err()] {
            assert!(error.to_string().contains("larger than the limit"), "{error}");
        }
    }
}
