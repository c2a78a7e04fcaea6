//! Regular expressions. They run in PCRE, as in MongoDB: other libraries accept the same patterns with another meaning,
//! for example of `$`, `\d` and `\b`.
//!
//! A call of PCRE cannot be interrupted, so each call must be short. PCRE's limit on steps does not ensure that, since it
//! applies anew at each position where a match could start. A pattern that repeats a group, such as `(a+)+b`, can take
//! exponential time at every position. It is searched like this:
//!
//! 1. One call searches the whole text. The longer the text, the lower the limit for each position.
//! 2. If that reaches the limit, the start positions are divided into *windows*. Each window is one call, whose positions share
//!    one limit. Interrupts are checked between the calls.
//! 3. A window that reaches the limit is divided again. If a single position reaches it, the query fails.
//!
//! Other patterns always run in one call: PCRE skips most of their start positions, and windows would make that search quadratic.

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use headwater_model::limits;
use headwater_oplog::raw::{BsonError, Element};
use pcre2::bytes::{Regex, RegexBuilder};

use crate::error::{Result, check_limit, invalid, quoted, unsupported};
use crate::{QueryError, value};

/// The memory of a regular expression for backtracking. The manual of PCRE calls this enough for any pattern.
const PATTERN_STACK_MAX_BYTES: usize = limits::MIB;

/// The steps of one call for all start positions together, which take less than a second.
const CALL_MAX_STEPS: usize = 25 * limits::PATTERN_MAX_STEPS;
/// The greatest length in each class of texts. PCRE takes a limit only as part of a pattern, which is thus compiled for each class.
const LENGTH_CLASSES: [usize; 5] = [1 << 8, 1 << 12, 1 << 16, 1 << 20, limits::BSON_MAX_BYTES];
/// The number of start positions in a window, at each level of division.
const WINDOW_SIZES: [usize; 3] = [1 << 15, 1 << 7, 1];
/// Verbs, recursion of the whole pattern and `\G` have another meaning within a window.
const NOT_IN_WINDOWS: [&str; 6] = ["(*", "(?R", "(?0", r"\g<0", r"\g'0", r"\G"];

/// A form of a pattern that is compiled at its first use.
type LazyRegex = OnceLock<std::result::Result<Regex, pcre2::Error>>;

#[derive(Clone, Debug)]
pub struct Pattern {
    source: String,
    flags: Vec<u8>,
    repeats_group: bool,
    builder: RegexBuilder,
    by_length: Arc<[LazyRegex; LENGTH_CLASSES.len()]>,
    by_window: Arc<[LazyRegex; WINDOW_SIZES.len()]>,
}

impl Pattern {
    pub fn compile(source: &[u8], flags: &[u8]) -> Result<Pattern> {
        check_limit(source.len(), limits::PATTERN_MAX_BYTES, "bytes in a regular expression")?;
        let source = str::from_utf8(source).map_err(|_| BsonError::Text)?;
        let invalid_pattern = |problem: &str| {
            invalid(format!(
                "the regular expression {} is invalid: {problem}",
                quoted(source)
            ))
        };

        if source.contains('\0') {
            return Err(invalid_pattern(r"a zero byte must be written as \x00"));
        }
        // `(*LIMIT_` would lift our limits. `\C` can split a character, after which PCRE's behaviour is undefined.
        let unescaped = source.replace(r"\\", "_");
        if let Some(forbidden) = ["(*LIMIT_", r"\C"].into_iter().find(|part| unescaped.contains(part)) {
            return Err(unsupported(format!("{forbidden} in a regular expression"), "omit it"));
        }

        let mut builder = RegexBuilder::new();
        builder
            .utf(true)
            .jit_if_available(true)
            .max_jit_stack_size(Some(PATTERN_STACK_MAX_BYTES));
        for flag in flags {
            match flag {
                b'i' => builder.caseless(true),
                b'm' => builder.multi_line(true),
                b's' => builder.dotall(true),
                b'x' => builder.extended(true),
                b'u' => continue,
                _ => {
                    return Err(invalid_pattern(&format!(
                        "the flag {} is not one of i, m, s, u and x",
                        quoted([*flag])
                    )));
                }
            };
        }

        let pattern = Pattern {
            source: source.to_owned(),
            flags: flags.to_vec(),
            repeats_group: [")*", ")+", "){"].iter().any(|repeat| source.contains(repeat)),
            builder,
            by_length: Arc::default(),
            by_window: Arc::default(),
        };
        pattern.for_length(0).map_err(|error| invalid_pattern(&cause(error)))?;
        Ok(pattern)
    }

    /// Whether a value is a matching text, or the same regular expression.
    pub fn matches(&self, value: Element<'_>) -> Result<bool> {
        let text = match value::text(value).map(str::from_utf8) {
            Some(Ok(text)) => text,
            Some(Err(_)) => return Ok(false),
            None => return Ok(value::regex(value) == Some((self.source.as_bytes(), &self.flags))),
        };

        let regex = self.for_length(text.len()).map_err(|error| self.too_costly(error))?;
        regex
            .is_match(text.as_bytes())
            .or_else(|error| self.search_windows(text, 0..text.len() + 1, 0, &error))
    }

    /// Whether a match begins at one of `starts`, after the search of all of them at once has failed.
    fn search_windows(&self, text: &str, starts: Range<usize>, level: usize, failure: &pcre2::Error) -> Result<bool> {
        let regex = self.for_window(level).ok_or_else(|| self.too_costly(failure))?;
        let end = starts.end;
        let mut window_starts = starts
            .filter(|at| text.is_char_boundary(*at))
            .step_by(WINDOW_SIZES[level])
            .peekable();
        let windows = std::iter::from_fn(|| Some(window_starts.next()?..window_starts.peek().copied().unwrap_or(end)));

        value::any(windows, |window| {
            regex
                .is_match_at(text.as_bytes(), window.start)
                .or_else(|error| self.search_windows(text, window, level + 1, &error))
        })
    }

    /// The compiled pattern with the limit on steps for a text of this length.
    fn for_length(&self, length: usize) -> std::result::Result<&Regex, &pcre2::Error> {
        if !self.repeats_group {
            return self.by_length[0]
                .get_or_init(|| self.build(&self.source, limits::PATTERN_MAX_STEPS))
                .as_ref();
        }

        let class = LENGTH_CLASSES
            .partition_point(|most| *most < length)
            .min(LENGTH_CLASSES.len() - 1);
        self.by_length[class]
            .get_or_init(|| self.build(&self.source, CALL_MAX_STEPS / LENGTH_CLASSES[class]))
            .as_ref()
    }

    /// The compiled pattern that tries only the start positions of one window at `level`, if the pattern allows windows.
    fn for_window(&self, level: usize) -> Option<&Regex> {
        let skipped = WINDOW_SIZES.get(level)? - 1;
        let body = self.source.trim_start_matches("(*UCP)");
        let options = self.source.strip_suffix(body)?;
        if !self.repeats_group || NOT_IN_WINDOWS.iter().any(|part| body.contains(part)) {
            return None;
        }

        // A leading `.*` does not change whether a text matches, and would scan the line from each position.
        let rest = body.strip_prefix(".*?").or(body.strip_prefix(".*"));
        let body = rest.filter(|rest| !rest.starts_with('+')).unwrap_or(body);

        let form = self.by_window[level].get_or_init(|| {
            // `\G` anchors the search at the start of the window, and the lazy `.{0,n}?` tries each of its positions.
            // `\E(?x)` and the newline close a quotation or a comment that the user's pattern has left open.
            let source = format!("{options}\\G(?s:.{{0,{skipped}}}?)(?:{body}\\E(?x)\n)");
            self.build(&source, limits::PATTERN_MAX_STEPS)
        });
        form.as_ref().ok()
    }

    fn build(&self, source: &str, steps: usize) -> std::result::Result<Regex, pcre2::Error> {
        let kibibytes = PATTERN_STACK_MAX_BYTES / 1024;
        self.builder
            .build(&format!("(*LIMIT_MATCH={steps})(*LIMIT_HEAP={kibibytes}){source}"))
    }

    fn too_costly(&self, error: &pcre2::Error) -> QueryError {
        let source = quoted(&self.source);
        let cause = cause(error);
        QueryError::Limit(format!(
            "the regular expression {source} backtracks too much ({cause}): simplify it"
        ))
    }
}

/// The message of PCRE without its offset, which would count the limits in front of the pattern.
fn cause(error: &pcre2::Error) -> String {
    error.to_string().splitn(3, ": ").last().unwrap_or_default().to_owned()
}
