//! Text that people write into files and variables, with whatever editor, shell or system they use.
//!
//! * [`text`]: the bytes of a settings, key or password file as text.
//! * [`value`]: one value without surrounding blanks and quotes.
//! * [`http`]: an address, split into scheme and rest.

use crate::limits::TEXT_FILE_MAX_BYTES;

/// Why bytes are no text. Never quotes them, since they may be a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    /// Too large for a file that people write.
    #[error("it is larger than the limit of {} MiB: check that it is the right file", TEXT_FILE_MAX_BYTES >> 20)]
    TooLarge,
    /// The line, counted from 1, that has bytes of another encoding.
    #[error("line {0} is neither UTF-8 nor UTF-16: save the file as UTF-8")]
    Encoding(usize),
    /// The line, counted from 1, that has a zero byte.
    #[error("line {0} contains binary data: is it the right file?")]
    Binary(usize),
}

/// Reads a file's bytes as UTF-8, or as the UTF-16 that Windows tools write, with or without a byte-order mark. In the
/// result every line ends with `\n`, whatever ended it in the file.
pub fn text(bytes: &[u8]) -> Result<String, NotText> {
    if bytes.len() > TEXT_FILE_MAX_BYTES {
        return Err(NotText::TooLarge);
    }
    text_of_any_size(bytes)
}

/// Like [`text`], for a file with a limit of its own.
pub fn text_of_any_size(bytes: &[u8]) -> Result<String, NotText> {
    let text = match bytes {
        [0xEF, 0xBB, 0xBF, rest @ ..] => utf8(rest)?,
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        // UTF-16 without a mark is recognised by a zero byte: such files begin with an ASCII character, and no text
        // contains a zero.
        [1..=255, 0, ..] => utf16(bytes, u16::from_le_bytes)?,
        [0, 1..=255, ..] => utf16(bytes, u16::from_be_bytes)?,
        _ => utf8(bytes)?,
    };

    if let Some((before, _)) = text.split_once('\0') {
        return Err(NotText::Binary(line_after(before)));
    }
    Ok(if text.contains('\r') {
        text.replace("\r\n", "\n").replace('\r', "\n")
    } else {
        text
    })
}

fn utf8(bytes: &[u8]) -> Result<String, NotText> {
    let text = std::str::from_utf8(bytes).map_err(|error| {
        let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
        NotText::Encoding(line_after(&String::from_utf8_lossy(before)))
    })?;
    Ok(text.to_owned())
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, NotText> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        text.push(decoded.map_err(|_| NotText::Encoding(line_after(&text)))?);
    }
    match rest {
        [] => Ok(text),
        _ => Err(NotText::Encoding(line_after(&text))),
    }
}

/// The number of the line that follows `before`.
fn line_after(before: &str) -> usize {
    before.matches('\n').count() + 1
}

/// The scheme of an `http://` or `https://` address, in upper or lower case, and what follows it.
pub fn http(address: &str) -> Option<(&'static str, &str)> {
    let (scheme, rest) = address.split_once("://")?;
    let mut known = ["http", "https"].into_iter();
    Some((known.find(|known| known.eq_ignore_ascii_case(scheme))?, rest))
}

/// A value without surrounding white space, invisible characters and quotes: `docker --env-file` passes `NAME="value"`
/// with its quotes. Quotes around parts of the value stay.
pub fn value(text: &str) -> &str {
    const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
    let text = trim_invisible(text);
    let quoted = QUOTES.iter().find_map(|(begin, end)| {
        let inner = text.strip_prefix(*begin)?.strip_suffix(*end)?;
        (!inner.contains([*begin, *end])).then_some(inner)
    });
    quoted.map_or(text, trim_invisible)
}

fn trim_invisible(text: &str) -> &str {
    // Includes characters that are copied along from a web page or from the beginning of a file.
    text.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}'))
}

/// The secret in a file or variable that contains nothing else: its first line that is not empty, unchanged, since blanks,
/// quotes and a # may be part of a password.
pub fn secret(text: &str) -> Option<&str> {
    text.lines().find(|line| !line.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn as_utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn a_text_is_the_same_in_every_encoding_that_editors_write() {
        let (written, read) = ("# Schlüssel 🔑\r\nkey: a\r\n", "# Schlüssel 🔑\nkey: a\n");
        for marked in [written.to_owned(), format!("\u{feff}{written}")] {
            let files = [
                marked.clone().into_bytes(),
                as_utf16(&marked, u16::to_le_bytes),
                as_utf16(&marked, u16::to_be_bytes),
            ];
            for bytes in files {
                assert_eq!(text(&bytes).as_deref(), Ok(read), "{bytes:?}");
            }
        }
        assert_eq!(text(b"a\rb\r").as_deref(), Ok("a\nb\n"));
        assert_eq!(text(b"").as_deref(), Ok(""));
    }

    #[test]
    fn a_file_that_is_not_text_is_refused_with_its_line() {
        let half = [&[0xFF, 0xFE][..], &as_utf16("a\nb", u16::to_le_bytes), &[0]].concat();
        let torn = [&as_utf16("a\n", u16::to_le_bytes)[..], &[0, 0xD8, 65, 0]].concat();
        for (bytes, fault) in [
            (&b"a\nGr\xfc\xdfe\n"[..], NotText::Encoding(2)),
            (&half, NotText::Encoding(2)),
            (&torn, NotText::Encoding(2)),
            (b"a\n\nb\0c", NotText::Binary(3)),
            (&vec![b'a'; TEXT_FILE_MAX_BYTES + 1], NotText::TooLarge),
        ] {
            assert_eq!(text(bytes), Err(fault));
        }
    }

    #[test]
    fn a_value_is_taken_without_what_stands_around_it() {
        for (written, meant) in [
            (" 6h\r\n", "6h"),
            ("\"/etc/headwater/a b.key\"", "/etc/headwater/a b.key"),
            ("' on '", "on"),
            ("“64MiB”", "64MiB"),
            ("\u{feff}http://h:1\u{a0}", "http://h:1"),
            ("\"\"", ""),
            ("\"", "\""),
            ("\"/opt/my tool\" \"k 1\"", "\"/opt/my tool\" \"k 1\""),
        ] {
            assert_eq!(value(written), meant, "{written:?}");
        }
    }
}
