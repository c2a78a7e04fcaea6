//! Reads the strings, numbers and regular expressions of JavaScript.

use bson::Bson;

use super::{Reader, constructors, is_in_name};
use crate::error::{Result, quoted};

impl Reader<'_> {
    pub(super) fn string(&mut self) -> Result<String> {
        let start = self.at;
        let quote = self.take();
        let mut text = String::new();
        loop {
            let at = self.at;
            match self.take() {
                None => return Err(self.error(start, "the string has no closing quote")),
                Some('\\') => match self.escape() {
                    Some(character) => text.push(character),
                    None => return Err(self.error(at, r"this escape is invalid: write \\ for a backslash")),
                },
                end if end == quote => return Ok(text),
                Some(character) => text.push(character),
            }
        }
    }

    /// JavaScript drops the backslash of an unknown escape, which turns `'\d'` into `'d'`. Here such an escape is rejected.
    fn escape(&mut self) -> Option<char> {
        match self.take()? {
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'b' => Some('\u{8}'),
            'v' => Some('\u{b}'),
            'f' => Some('\u{c}'),
            '0' if !self.rest().starts_with(|next: char| next.is_ascii_digit()) => Some('\0'),
            'x' => char::from_u32(self.code_unit(2)?.into()),
            'u' if self.rest().starts_with('{') => {
                self.take();
                let code = u32::from_str_radix(self.take_while(|digit| digit.is_ascii_hexdigit()), 16).ok()?;
                let character = char::from_u32(code)?;
                let is_closed = self.take() == Some('}');
                is_closed.then_some(character)
            }
            'u' => {
                let first = self.code_unit(4)?;
                char::from_u32(first.into()).or_else(|| self.surrogate_pair(first))
            }
            same @ ('\\' | '/' | '\'' | '"' | '`') => Some(same),
            _ => None,
        }
    }

    fn surrogate_pair(&mut self, first: u16) -> Option<char> {
        if (self.take()?, self.take()?) != ('\\', 'u') {
            return None;
        }
        char::decode_utf16([first, self.code_unit(4)?]).next()?.ok()
    }

    fn code_unit(&mut self, digits: usize) -> Option<u16> {
        let text = self.rest().get(..digits).filter(|text| !text.starts_with('+'))?;
        self.at += digits;
        u16::from_str_radix(text, 16).ok()
    }

    pub(super) fn number(&mut self) -> Result<Bson> {
        let start = self.at;
        let text = self.take_while(|character| is_in_name(character) || matches!(character, '+' | '-'));
        number(text).ok_or_else(|| {
            self.error(
                start,
                format!("{} is not a number: put a string in quotes", quoted(text)),
            )
        })
    }

    pub(super) fn regex(&mut self) -> Result<Bson> {
        let start = self.at;
        self.take();
        if self.rest().starts_with('*') {
            return Err(self.error(start, "the comment is not closed"));
        }

        let mut in_class = false;
        loop {
            match self.take() {
                None => return Err(self.error(start, "the regular expression has no closing slash")),
                Some('\\') => _ = self.take(),
                Some('[') => in_class = true,
                Some(']') => in_class = false,
                Some('/') if !in_class => break,
                Some(_) => {}
            }
        }

        let source = &self.text[start + 1..self.at - 1];
        let regex = constructors::regex(source, self.take_while(char::is_alphabetic));
        regex.ok_or_else(|| self.error(start, r"a zero byte must be written as \x00"))
    }
}

/// An integer keeps all its digits, although JavaScript would round it above 2^53.
fn number(text: &str) -> Option<Bson> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let with_prefix = |prefix, radix| i64::from_str_radix(&text.replacen(prefix, "0", 1), radix).ok();
    let integer = match unsigned.as_bytes() {
        b"Infinity" => return text.parse().ok().map(Bson::Double),
        // JavaScript reads some of these as octal.
        [b'0', b'0'..=b'9', ..] => return None,
        [b'0', b'x', _, ..] => with_prefix("0x", 16),
        [b'0', b'o', _, ..] => with_prefix("0o", 8),
        [b'0', b'b', _, ..] => with_prefix("0b", 2),
        _ => text.parse().ok(),
    };
    match integer {
        Some(integer) => Some(i32::try_from(integer).map_or(Bson::Int64(integer), Bson::Int32)),
        None => text
            .parse()
            .ok()
            .filter(|number: &f64| number.is_finite())
            .map(Bson::Double),
    }
}
