//! Collations, and the order of values under them.
//!
//! Values are compared by their [`DocumentKey`]. Under a collation, each text in a value is first replaced by its
//! collation key. A text without a known key has [`Bounds`], and is an error only where they do not decide the answer.

mod bounds;
mod root;

use bson::RawDocument;
use headwater_model::limits;
use headwater_oplog::DocumentKey;
use headwater_oplog::key::class;
use headwater_oplog::raw::{self, BsonError, Element, Writer, kind};

pub(crate) use self::bounds::Bounds;
use self::bounds::KeyBounds;
use self::root::Options;
use crate::error::{QueryError, Result, invalid, quoted, unsupported};
use crate::value;

/// Locales that use Unicode's root order without changes.
const LOCALES: [&str; 13] = [
    "de", "de_AT", "en", "en_US", "fr", "ga", "id", "it", "ms", "nl", "pt", "sw", "zu",
];
const ADVICE: &str = "use the collation {locale: 'simple'}";

/// The rules by which texts are compared. The simple collation has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collation(Option<Rules>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Rules {
    Root(Options),
    /// A description of the parts that are not supported, for errors, and the other options. No text has a known key.
    Unsupported(String, Options),
}

impl Collation {
    /// The collation that compares texts by their bytes.
    pub fn simple() -> Collation {
        Collation(None)
    }

    /// Parses a collation, from a query or from the options of a collection. The empty document is the simple one.
    pub fn parse(collation: &RawDocument) -> Result<Collation> {
        let collation = value::validate_query(collation)?;
        let fields = value::members(collation)?;

        let mut unsupported_parts = Vec::new();
        match raw::find(collation, "locale")?.and_then(|locale| locale.str()) {
            None if fields.is_empty() => return Ok(Collation::simple()),
            None => return Err(invalid("a collation needs a locale, as in {locale: 'en'}")),
            Some("simple") if fields.len() == 1 => return Ok(Collation::simple()),
            Some("simple") => {
                return Err(unsupported(
                    "an option of the simple collation",
                    "choose a locale such as 'en'",
                ));
            }
            Some(locale) if LOCALES.contains(&locale) => {}
            Some(locale) => unsupported_parts.push(format!("locale {}", quoted(locale))),
        }

        let mut options = Options {
            strength: 3,
            ..Options::default()
        };
        for field in fields {
            match (field.name, field.str(), field.bool(), value::integer(field)) {
                (b"strength", _, _, Some(strength @ 1..=5)) => options.strength = strength,
                (b"caseLevel", _, Some(on), _) => options.case_level = on,
                (b"numericOrdering", _, Some(on), _) => options.numeric = on,
                (b"backwards", _, Some(true), _) => unsupported_parts.push("option backwards".to_owned()),
                (b"caseFirst", Some(first @ ("upper" | "lower")), ..) => options.upper_first = Some(first == "upper"),
                (b"alternate", Some("shifted"), ..) => unsupported_parts.push("option alternate: 'shifted'".to_owned()),
                // `maxVariable` applies only to `shifted`, and `normalization` only to texts that `root` rejects.
                (b"locale", ..)
                | (b"caseFirst", Some("off"), ..)
                | (b"backwards", _, Some(false), _)
                | (b"alternate", Some("non-ignorable"), ..)
                | (b"maxVariable", Some("punct" | "space"), ..)
                | (b"normalization", _, Some(_), _)
                | (b"version", Some("57.1"), ..) => {}
                (b"version", Some(version), ..) => unsupported_parts.push(format!("version {}", quoted(version))),
                (name, ..) => {
                    return Err(invalid(format!(
                        "the collation option {} is unknown or has a wrong value",
                        quoted(name)
                    )));
                }
            }
        }

        if !unsupported_parts.is_empty() {
            let what = format!("the collation {}", unsupported_parts.join(" with "));
            return Ok(Collation(Some(Rules::Unsupported(what, options))));
        }
        if options.upper_first.is_some() && options.strength < 3 && !options.case_level {
            return Err(invalid(
                "the collation option caseFirst needs caseLevel, or a strength above 2",
            ));
        }
        Ok(Collation(Some(Rules::Root(options))))
    }

    /// Whether texts are compared by their bytes.
    pub fn is_simple(&self) -> bool {
        self.0.is_none()
    }

    /// Whether values of a class may compare differently than their document keys.
    pub(crate) fn affects(&self, value_class: u8) -> bool {
        !self.is_simple()
            && [kind::STRING, kind::DOCUMENT, kind::ARRAY]
                .map(class)
                .contains(&value_class)
    }

    /// A key that compares as the value does.
    pub(crate) fn key(&self, value: Element<'_>) -> Result<DocumentKey> {
        let bounds = self.bounds(value)?;
        bounds.require_exact()?;
        Ok(bounds.low)
    }

    /// What is known about the key of a value.
    pub(crate) fn bounds(&self, value: Element<'_>) -> Result<Bounds> {
        let simple = || DocumentKey::of_id(value.kind, value.value);
        let Some(rules) = &self.0 else {
            return Ok(Bounds {
                low: simple()?,
                inexact: None,
            });
        };

        // The key in which each text without a known key stands for its lower or upper bound, and the error of the first such text.
        let bound = |is_high: bool| {
            let mut replaced = Vec::new();
            let mut first_error = None;
            let mut key = |text: &str| {
                rules.key(text).unwrap_or_else(|([low, high], error)| {
                    first_error.get_or_insert(error);
                    if is_high { high } else { low }
                })
            };
            replace_texts(&mut replaced, value, &mut key, 0)?;
            Result::Ok((DocumentKey::of_id(value.kind, &replaced)?, first_error))
        };

        let (low, error) = bound(false)?;
        let inexact = match error {
            Some(error) => Some(Box::new(KeyBounds {
                high: bound(true)?.0,
                simple: simple()?,
                error,
            })),
            None => None,
        };
        Ok(Bounds { low, inexact })
    }
}

impl Rules {
    /// The key of a text, or its bounds and why it is not known.
    fn key(&self, text: &str) -> std::result::Result<Vec<u8>, ([Vec<u8>; 2], QueryError)> {
        match self {
            Rules::Unsupported(what, _) => Err((root::unbounded(), unsupported(what, ADVICE))),
            Rules::Root(options) => root::key(text, options).map_err(|character| {
                let what = format!(
                    "the character {character:?} (U+{:04X}) under a collation",
                    u32::from(character)
                );
                (root::bounds(text, character, options), unsupported(what, ADVICE))
            }),
        }
    }
}

/// Writes the bytes of a value in which each text, at any depth, is replaced by its `key`.
fn replace_texts(
    out: &mut Vec<u8>,
    value: Element<'_>,
    key: &mut dyn FnMut(&str) -> Vec<u8>,
    depth: usize,
) -> Result<()> {
    if value.kind == kind::SYMBOL {
        // The server applies the collation to a symbol in some operations and not in others.
        return Err(unsupported("a value of the type symbol under a collation", ADVICE));
    } else if let Some(text) = value.text() {
        let key = key(&String::from_utf8_lossy(text));
        out.extend_from_slice(&(key.len() as u32 + 1).to_le_bytes());
        out.extend_from_slice(&key);
        out.push(0);
    } else if let Some(container) = value::container(value) {
        if depth >= limits::BSON_MAX_DEPTH {
            return Err(BsonError::TooDeep.into());
        }
        let writer = Writer::begin(out);
        for member in raw::elements(container) {
            let member = member?;
            raw::name(out, member.kind, member.name);
            replace_texts(out, member, key, depth + 1)?;
        }
        writer.end(out)?;
    } else {
        out.extend_from_slice(value.value);
    }
    Ok(())
}
