//! Regular expressions. They run in PCRE, as in MongoDB: other libraries accept the same patterns with another meaning,
//! for example of `$`, `\d` and `\b`.

use headwater_model::limits;
use headwater_oplog::raw::{BsonFault, Element};
use pcre2::bytes::{Regex, RegexBuilder};

use crate::error::{Result, at_most, invalid, quoted, unsupported};
use crate::{QueryError, value};

#[derive(Clone, Debug)]
pub struct Pattern {
    source: String,
    flags: Vec<u8>,
    regex: Regex,
}

impl Pattern {
    pub fn compile(source: &[u8], flags: &[u8]) -> Result<Pattern> {
        at_most(source.len(), limits::PATTERN_MAX_BYTES, "bytes in a regular expression")?;
        let source = str::from_utf8(source).map_err(|_| BsonFault::Text)?;
        let wrong = |problem: &str| {
            invalid(format!(
                "the regular expression {} is invalid: {problem}",
                quoted(source)
            ))
        };
        if source.contains('\0') {
            return Err(wrong(r"a zero byte must be written as \x00"));
        }
        // The first would lift the limits. The second can split a character, after which PCRE's behaviour is undefined.
        let unescaped = source.replace(r"\\", "_");
        if let Some(refused) = ["(*LIMIT_", r"\C"].into_iter().find(|each| unescaped.contains(each)) {
            return Err(unsupported(
                format!("{refused} in a regular expression"),
                "leave it out",
            ));
        }
        let mut builder = RegexBuilder::new();
        builder
            .utf(true)
            .jit_if_available(true)
            .max_jit_stack_size(Some(limits::PATTERN_STACK_MAX_BYTES));
        for flag in flags {
            match flag {
                b'i' => builder.caseless(true),
                b'm' => builder.multi_line(true),
                b's' => builder.dotall(true),
                b'x' => builder.extended(true),
                b'u' => continue,
                _ => {
                    return Err(wrong(&format!(
                        "the flag {} is none of i, m, s, u and x",
                        quoted([*flag])
                    )));
                }
            };
        }
        let (steps, kibibytes) = (limits::PATTERN_MAX_STEPS, limits::PATTERN_STACK_MAX_BYTES / 1024);
        let limited = format!("(*LIMIT_MATCH={steps})(*LIMIT_HEAP={kibibytes}){source}");
        Ok(Pattern {
            regex: builder.build(&limited).map_err(|error| wrong(&cause(&error)))?,
            source: source.to_owned(),
            flags: flags.to_vec(),
        })
    }

    /// Whether a value is a matching text, or the same regular expression.
    pub fn matches(&self, value: Element<'_>) -> Result<bool> {
        match value::text(value) {
            Some(text) if str::from_utf8(text).is_err() => Ok(false),
            Some(text) => self.regex.is_match(text).map_err(|error| {
                let (source, cause) = (quoted(&self.source), cause(&error));
                QueryError::Limit(format!(
                    "the regular expression {source} backtracks too much ({cause}): simplify it"
                ))
            }),
            None => Ok(value::regex(value) == Some((self.source.as_bytes(), &self.flags))),
        }
    }
}

/// The message of PCRE without its offset, which would count the limits in front of the pattern.
fn cause(error: &pcre2::Error) -> String {
    error.to_string().splitn(3, ": ").last().unwrap_or_default().to_owned()
}
