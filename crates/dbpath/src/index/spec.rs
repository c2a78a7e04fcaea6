//! Reads the definition of an index. Pure.

use bson::RawDocument;
use headwater_oplog::raw::{self, Element, kind};
use headwater_query::{Collation, Filter};

use super::Doubt;
use super::key_string::fixed;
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

    pub fn without_arrays(self) -> Multikey {
        let components = |field: Element<'_>| field.name.split(|byte| *byte == b'.').count();
        self.fields().map(|field| vec![0; components(field)]).collect()
    }

    fn flag(self, name: &str) -> Result<bool, Doubt> {
        field(self.0, name).map_or(Ok(false), |flag| match flag.bool() {
            Some(is_set) => Ok(is_set),
            None => Ok(number(flag)? != 0.0),
        })
    }

    pub fn pattern(self) -> Result<Pattern, Doubt> {
        let fields = self.fields().map(Field::of).collect::<Result<Vec<_>, _>>()?;
        if field(self.0, "v").and_then(|version| version.number()) != Some(2) {
            return Err(Doubt::Definition("a version other than 2"));
        }
        self.flag("unique")?;
        let filter = field(self.0, "partialFilterExpression");
        Ok(Pattern {
            fields,
            is_on_id: self.is_on_id(),
            is_sparse: self.flag("sparse")?,
            is_collated: is_collated(self.0),
            null_paths: filter.map(null_paths).unwrap_or_default(),
            filter: filter
                .map(|filter| self.filter(filter).ok_or(UNKNOWN_FILTER))
                .transpose()?,
        })
    }

    fn filter(self, filter: Element<'_>) -> Option<Filter> {
        let filter = RawDocument::from_bytes(filter.document()?).ok()?;
        Filter::parse(filter, &Collation::simple())
            .ok()
            .filter(|_| !is_collated(self.0))
    }
}

pub(super) const UNKNOWN_FILTER: Doubt = Doubt::Definition("a partial filter that only a server evaluates");

fn members(of: Element<'_>) -> impl Iterator<Item = Element<'_>> {
    of.document()
        .or(of.array())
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

fn number(value: Element<'_>) -> Result<f64, Doubt> {
    match (value.kind, value.number()) {
        (kind::DOUBLE, _) => Ok(f64::from_le_bytes(fixed(value.value)?)),
        (_, Some(whole)) => Ok(whole as f64),
        _ => Err(Doubt::Definition("a direction or an option of an unusual type")),
    }
}

impl Field {
    fn of(field: Element<'_>) -> Result<Field, Doubt> {
        let order = match field.str() {
            Some("hashed") => Order::Hashed,
            Some(other) => return Err(Doubt::Kind(other.to_owned())),
            None if is_wildcard(field) => return Err(Doubt::Kind("wildcard".to_owned())),
            None if number(field)? < 0.0 => Order::Descending,
            None => Order::Ascending,
        };
        let path = str::from_utf8(field.name).map_err(|_| Doubt::Definition("a path that is not UTF-8"))?;
        let path: Vec<String> = path.split('.').map(str::to_owned).collect();
        if path[1..]
            .iter()
            .any(|name| name.bytes().all(|byte| byte.is_ascii_digit()))
        {
            return Err(Doubt::Definition("a path with a position in an array"));
        }
        Ok(Field { path, order })
    }
}
