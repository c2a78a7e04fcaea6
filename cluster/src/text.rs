//! Limits the length of texts.

/// Truncates `text` to at most `max` bytes, at the boundary of a character.
pub(crate) fn shorten(text: &str, max: usize) -> String {
    text[..text.floor_char_boundary(max)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_shortened_between_characters() {
        assert_eq!(shorten("abc", 5), "abc");
        assert_eq!(shorten("aü", 2), "a");
        assert_eq!(shorten("ü", 0), "");
    }
}
