//! Collations, and the order of values under them.
//!
//! Values are compared by their [`DocumentKey`]. Under a collation, each text in a value is first replaced by its
//! collation key.

mod root;

use bson::RawDocument;
use headwater_model::limits;
use headwater_oplog::DocumentKey;
use headwater_oplog::key::class;
use headwater_oplog::raw::{self, BsonFault, Element, Writer, kind};

use self::root::Options;
use crate::error::{Result, invalid, quoted, unsupported};
use crate::value;

/// Locales that use Unicode's root order without changes.
const LOCALES: [&str; 13] = [
    "de", "de_AT", "en", "en_US", "fr", "ga", "id", "it", "ms", "nl", "pt", "sw", "zu",
];
const CURE: &str = "use the collation {locale: 'simple'}, or restore the collection and query it on a server";

/// The rules by which texts are compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Collation(Option<Options>);

impl Collation {
    /// The collation that compares texts by their bytes.
    pub fn simple() -> Collation {
        Collation(None)
    }

    /// Parses a collation, from a query or from the options of a collection. The empty document is the simple one.
    pub fn parse(collation: &RawDocument) -> Result<Collation> {
        let collation = value::checked(collation)?;
        let fields = value::members(collation)?;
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
            Some(locale) => return Err(unsupported(format!("the collation locale {}", quoted(locale)), CURE)),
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
                (b"backwards", _, Some(true), _) => return Err(unsupported("the collation option backwards", CURE)),
                (b"caseFirst", Some(first @ ("upper" | "lower")), ..) => options.upper_first = Some(first == "upper"),
                (b"alternate", Some("shifted"), ..) => {
                    return Err(unsupported("the collation option alternate: 'shifted'", CURE));
                }
                // `maxVariable` applies only to `shifted`, and `normalization` only to texts that `root` refuses.
                (b"locale", ..)
                | (b"caseFirst", Some("off"), ..)
                | (b"backwards", _, Some(false), _)
                | (b"alternate", Some("non-ignorable"), ..)
                | (b"maxVariable", Some("punct" | "space"), ..)
                | (b"normalization", _, Some(_), _)
                | (b"version", Some("57.1"), ..) => {}
                (b"version", Some(version), ..) => {
                    return Err(unsupported(format!("the collation version {}", quoted(version)), CURE));
                }
                (name, ..) => {
                    return Err(invalid(format!(
                        "the collation option {} is unknown or has a wrong value",
                        quoted(name)
                    )));
                }
            }
        }
        if options.upper_first.is_some() && options.strength < 3 && !options.case_level {
            return Err(invalid(
                "the collation option caseFirst needs caseLevel, or a strength above 2",
            ));
        }
        Ok(Collation(Some(options)))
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
        let Some(options) = &self.0 else {
            return Ok(DocumentKey::of_id(value.kind, value.value)?);
        };
        let mut replaced = Vec::new();
        replace_texts(&mut replaced, value, options, 0)?;
        Ok(DocumentKey::of_id(value.kind, &replaced)?)
    }
}

fn replace_texts(out: &mut Vec<u8>, value: Element<'_>, options: &Options, depth: usize) -> Result<()> {
    if value.kind == kind::SYMBOL {
        // The server applies the collation to a symbol in some operations and not in others.
        return Err(unsupported("a value of the type symbol under a collation", CURE));
    } else if let Some(text) = value.text() {
        let key = root::key(&String::from_utf8_lossy(text), options).map_err(|character| {
            unsupported(
                format!(
                    "the character {character:?} (U+{:04X}) under a collation",
                    u32::from(character)
                ),
                CURE,
            )
        })?;
        out.extend_from_slice(&(key.len() as u32 + 1).to_le_bytes());
        out.extend_from_slice(&key);
        out.push(0);
    } else if let Some(container) = value::container(value) {
        if depth >= limits::BSON_MAX_DEPTH {
            return Err(BsonFault::TooDeep.into());
        }
        let writer = Writer::begin(out);
        for member in raw::elements(container) {
            let member = member?;
            raw::name(out, member.kind, member.name);
            replace_texts(out, member, options, depth + 1)?;
        }
        writer.end(out)?;
    } else {
        out.extend_from_slice(value.value);
    }
    Ok(())
}
