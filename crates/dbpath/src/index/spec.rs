//! Reads the definition of an index. Pure.

use bson::RawDocument;
use headwater_oplog::raw::{self, Element, kind};
use headwater_query::{Collation, Filter};

use super::IndexKeyError;
use super::key_string::first_bytes;
use crate::definition::{field, is_collated};
use crate::table::Layout;

/// For each field of an index and each component of its path: 1 if that was an array in any document. Without the mark,
/// queries give wrong answers.
pub type Multikey = Vec<Vec<u8>>;

/// An index as `listIndexes` shows it.
#[derive(Clone, Copy)]
pub struct Spec<'a>(pub &'a RawDocument);

/// What decides the keys of a document.
pub struct Pattern {
    pub fields: Vec<Field>,
    pub is_on_id: bool,
    pub is_sparse: bool,
    pub is_collated: bool,
    pub filter: Option<Filter>,
    /// The paths that the filter compares with null. Servers disagree on whether arrays and `undefined` there match.
    pub null_paths: Vec<Vec<String>>,
    /// Set if only a server computes the keys. The index is written all the same if it is certain to be empty.
    pub opaque: Option<Opaque>,
}

/// What is known of an index whose keys only a server can compute.
pub struct Opaque {
    pub error: IndexKeyError,
    /// A document that has none of these paths has no key. `None` if any document may have one.
    pub sources: Option<Vec<Vec<String>>>,
}

pub struct Field {
    pub path: Vec<String>,
    pub order: Order,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
    Hashed,
}

impl<'a> Spec<'a> {
    pub fn name(self) -> &'a [u8] {
        field(self.0, "name").and_then(|name| name.text()).unwrap_or_default()
    }

    pub fn is_on_id(self) -> bool {
        self.name() == b"_id_"
    }

    pub fn is_unique(self) -> bool {
        !self.is_on_id() && self.flag("unique") != Ok(false)
    }

    pub fn layout(self) -> Layout {
        Layout::Index {
            is_unique: self.is_unique(),
        }
    }

    pub fn fields(self) -> impl Iterator<Item = Element<'a>> {
        field(self.0, "key").into_iter().flat_map(members)
    }

    /// Whether the catalog has the [`Multikey`] of such an index.
    pub fn tracks_arrays(self) -> bool {
        let tracks = |field: Element<'_>| field.str().is_none_or(|name| name.starts_with("2dsphere"));
        self.fields().all(|field| tracks(field) && !is_wildcard(field))
    }

    /// A [`Multikey`] in which no path is marked as an array.
    pub fn without_arrays(self) -> Multikey {
        let components = |field: Element<'_>| field.name.split(|byte| *byte == b'.').count();
        self.fields().map(|field| vec![0; components(field)]).collect()
    }

    fn flag(self, name: &str) -> Result<bool, IndexKeyError> {
        field(self.0, name).map_or(Ok(false), |flag| match flag.bool() {
            Some(is_set) => Ok(is_set),
            None => Ok(number(flag)? != 0.0),
        })
    }

    pub fn pattern(self) -> Result<Pattern, IndexKeyError> {
        // Tables of another version have another format, even if they are empty.
        if field(self.0, "v").and_then(|version| version.number()) != Some(2) {
            return Err(IndexKeyError::Definition("a version other than 2"));
        }
        let fields = self.fields().map(Field::of).collect::<Result<Vec<_>, _>>()?;
        // This rejects a flag of an unusual type.
        self.flag("unique")?;

        let filter_expression = field(self.0, "partialFilterExpression");
        let filter = filter_expression.and_then(|filter| self.parse_filter(filter));
        let unknown_filter = if filter_expression.is_some() && filter.is_none() {
            Some(Opaque {
                error: UNKNOWN_FILTER,
                sources: None,
            })
        } else {
            None
        };

        Ok(Pattern {
            fields,
            is_on_id: self.is_on_id(),
            is_sparse: self.flag("sparse")?,
            is_collated: is_collated(self.0),
            null_paths: filter_expression.map(null_paths).unwrap_or_default(),
            opaque: self.opaque()?.or(unknown_filter),
            filter,
        })
    }

    /// What is known of a text, geospatial or wildcard index.
    fn opaque(self) -> Result<Option<Opaque>, IndexKeyError> {
        let kind_of = |field: Element<'a>| field.str().or(is_wildcard(field).then_some("wildcard"));
        let Some(kind) = self.fields().filter_map(kind_of).find(|kind| *kind != "hashed") else {
            return Ok(None);
        };
        let error = IndexKeyError::Kind(kind.to_owned());
        let of_kind = self.fields().filter(|field| kind_of(*field) == Some(kind));

        // Version 1 of a 2dsphere index has a key for every document.
        let is_sparse = field(self.0, "2dsphereIndexVersion").and_then(|version| version.number()) > Some(1);
        let names: Vec<&[u8]> = match kind {
            "2d" => of_kind.map(|field| field.name).collect(),
            "2dsphere" if is_sparse => of_kind.map(|field| field.name).collect(),
            "text" => field(self.0, "weights")
                .into_iter()
                .flat_map(members)
                .map(|field| field.name)
                .collect(),
            "wildcard" if self.fields().count() == 1 => {
                of_kind.filter_map(|field| field.name.strip_suffix(b".$**")).collect()
            }
            "2dsphere" | "2dsphere_bucket" | "wildcard" => Vec::new(),
            _ => return Err(error),
        };

        let is_limited = !names.is_empty() && names.iter().all(|name| !name.ends_with(b"$**"));
        let sources = names.into_iter().map(path_of).collect::<Result<Vec<_>, _>>()?;
        let sources = is_limited.then_some(sources);
        Ok(Some(Opaque { error, sources }))
    }

    /// The filter of a partial index; `None` if only a server can evaluate it.
    fn parse_filter(self, filter: Element<'_>) -> Option<Filter> {
        let filter = RawDocument::from_bytes(filter.document()?).ok()?;
        let filter = Filter::parse(filter, &Collation::simple()).ok()?;
        if is_collated(self.0) { None } else { Some(filter) }
    }
}

pub(super) const UNKNOWN_FILTER: IndexKeyError =
    IndexKeyError::Definition("a partial filter that only a server evaluates");

fn members(container: Element<'_>) -> impl Iterator<Item = Element<'_>> {
    container
        .document()
        .or(container.array())
        .into_iter()
        .flat_map(raw::elements)
        .flatten()
}

fn has_null(value: Element<'_>) -> bool {
    value.kind == kind::NULL || members(value).any(has_null)
}

fn null_paths(filter: Element<'_>) -> Vec<Vec<String>> {
    let of_clause = |clause: Element<'_>| match clause.name {
        [b'$', ..] => members(clause).flat_map(null_paths).collect(),
        path => vec![String::from_utf8_lossy(path).split('.').map(str::to_owned).collect()],
    };
    members(filter)
        .filter(|clause| has_null(*clause))
        .flat_map(of_clause)
        .collect()
}

fn is_wildcard(field: Element<'_>) -> bool {
    field.name.ends_with(b"$**")
}

fn number(value: Element<'_>) -> Result<f64, IndexKeyError> {
    match (value.kind, value.number()) {
        (kind::DOUBLE, _) => Ok(f64::from_le_bytes(first_bytes(value.value)?)),
        (_, Some(whole)) => Ok(whole as f64),
        _ => Err(IndexKeyError::Definition("a direction or an option of an unusual type")),
    }
}

fn path_of(name: &[u8]) -> Result<Vec<String>, IndexKeyError> {
    let name = str::from_utf8(name).map_err(|_| IndexKeyError::Definition("a path that is not UTF-8"))?;
    Ok(name.split('.').map(str::to_owned).collect())
}

impl Field {
    /// The order means nothing in an [`Opaque`] index.
    fn of(field: Element<'_>) -> Result<Field, IndexKeyError> {
        let order = match field.str() {
            Some("hashed") => Order::Hashed,
            None if number(field)? < 0.0 => Order::Descending,
            _ => Order::Ascending,
        };
        let path = path_of(field.name)?;
        Ok(Field { path, order })
    }
}
