//! The three-way merge of an undo. Pure, and on bytes: `1` and `1.0` are different values.
//!
//! `wanted` is a document without the selected changes. A change that is kept led from `before` to `after`, and the merge
//! makes the same change to `wanted`. "Missing" is a value like any other.
//!
//! With `before = {a: 0, b: 1}`, `after = {a: 0, b: 2}` and `wanted = {a: 9, b: 1}`, the result is `{a: 9, b: 2}`. Had the kept
//! change written `a` too, that would be a conflict, unless `a` is a counter, a time stamp, or an array that `arrays` merges.
//! Every array of three in this file is `[before, after, wanted]`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use headwater_model::owner::SEARCH_TAGS;
use headwater_oplog::raw::{self, Element, kind};
use headwater_protocol::undo::{ConflictKind, Preference};

use super::arrays::{Value, document_from_elements, merge_arrays};
use super::stamps::{Period, are_stamps, is_set_back};
use crate::json;

/// The largest whole number up to which a double has every whole number.
const EXACT_DOUBLES: i128 = 1 << 53;

/// The result of a merge; `None` if the field or the document is missing.
type Merged<'a> = Option<(u8, Cow<'a, [u8]>)>;

/// What the caller knows beyond the three documents.
#[derive(Clone, Copy, Default)]
pub(super) struct Rules<'a> {
    /// Paths at which changes are increments.
    pub counters: &'a [String],
    pub prefer: Option<Preference>,
    /// Whether an earlier undo of the same changes made this one, so that reaching the wanted value is no coincidence.
    pub is_repair: bool,
    /// Without them, a time stamp is a value like any other.
    pub times: Option<Times>,
    /// Whether the later stamp stays even if earlier values are preferred.
    pub keeps_stamps: bool,
}

/// When the two sides of a merge were written.
#[derive(Clone, Copy)]
pub(super) struct Times {
    pub selected: Period,
    pub kept: Period,
}

/// Why a document stays as it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    pub kind: ConflictKind,
    pub path: Option<String>,
    pub detail: String,
}

impl Conflict {
    pub fn of_encrypted_fields() -> Conflict {
        let detail = "encrypted fields of two versions cannot be merged; `rewind` writes whole documents";
        Conflict::new(ConflictKind::Definition, detail)
    }

    pub fn new(kind: ConflictKind, detail: impl Into<String>) -> Conflict {
        Conflict {
            kind,
            path: None,
            detail: detail.into(),
        }
    }
}

/// Merges `[before, after, wanted]`. Where there is a conflict the result has the wanted value, and the first one is returned.
pub(super) fn merge(states: [Option<&Bytes>; 3], rules: Rules<'_>) -> (Option<Bytes>, Option<Conflict>) {
    if let [Some(before), Some(after), Some(wanted)] = states
        && [(before, wanted), (before, after), (after, wanted)]
            .iter()
            .all(|(version, other)| differ_in_tags(version, other))
    {
        return (Some(wanted.clone()), Some(Conflict::of_encrypted_fields()));
    }

    let mut merger = Merger {
        rules,
        path: Vec::new(),
        conflict: None,
    };
    let merged = merger.merge_value(states.map(|state| state.map(|document| (kind::DOCUMENT, &document[..]))));
    (
        merged.map(|(_, document)| document.into_owned().into()),
        merger.conflict,
    )
}

/// Whether two versions differ in a field with Queryable Encryption. Queries would miss a mixture of their fields and tags.
pub(super) fn differ_in_tags(version: &[u8], other: &[u8]) -> bool {
    raw::find(version, SEARCH_TAGS) != raw::find(other, SEARCH_TAGS)
}

struct Merger<'a> {
    rules: Rules<'a>,
    /// The field names that lead to the current value; empty for the whole document.
    path: Vec<&'a [u8]>,
    conflict: Option<Conflict>,
}

impl<'a> Merger<'a> {
    /// Merges the values at the current path. The first rule that fits decides.
    fn merge_value(&mut self, values: [Option<Value<'a>>; 3]) -> Merged<'a> {
        let [before, after, wanted] = values;
        let borrowed = |value: Option<Value<'a>>| value.map(|(kind, bytes)| (kind, Cow::Borrowed(bytes)));

        let is_document_deleted = self.path.is_empty() && after.is_none();
        let reaches_wanted_on_purpose = after == wanted && (self.rules.is_repair || is_document_deleted);
        if after == before || reaches_wanted_on_purpose {
            return borrowed(wanted);
        }
        if wanted == before {
            return borrowed(after);
        }

        // Both the selected and the kept change have written this value.
        let path = String::from_utf8_lossy(&self.path.join(&b'.')).into_owned();
        let combined = match values {
            [
                Some((kind::DOCUMENT, b)),
                Some((kind::DOCUMENT, a)),
                Some((kind::DOCUMENT, w)),
            ] => self.merge_documents([b, a, w]),
            [Some((kind::ARRAY, b)), Some((kind::ARRAY, a)), Some((kind::ARRAY, w))] => {
                merge_arrays([b, a, w], self.rules.prefer).map(|array| (kind::ARRAY, array))
            }
            _ if self.rules.counters.contains(&path) => merge_counter(values),
            [Some(selected), Some(kept), _] if self.is_stamp(wanted, selected, kept) => return borrowed(after),
            _ => None,
        };

        match (combined, self.rules.prefer) {
            (Some((kind, bytes)), _) => Some((kind, Cow::Owned(bytes))),
            (None, Some(Preference::Later)) => borrowed(after),
            (None, Some(Preference::Earlier)) => borrowed(wanted),
            (None, None) => {
                let path = (!self.path.is_empty()).then_some(path);
                self.conflict.get_or_insert_with(|| conflict(path, values));
                borrowed(wanted)
            }
        }
    }

    /// Whether both the selected and the kept change merely renewed a time stamp, so that the later one stays.
    /// `sound` is the value without the selected change.
    fn is_stamp(&self, sound: Option<Value<'_>>, selected: Value<'_>, kept: Value<'_>) -> bool {
        if self.rules.prefer == Some(Preference::Earlier) && !self.rules.keeps_stamps {
            return false;
        }

        match (self.path.last(), self.rules.times) {
            (Some(name), _) if sound.is_some_and(|sound| is_set_back(name, sound, selected)) => false,
            (Some(name), Some(times)) => are_stamps(name, &[(selected, times.selected), (kept, times.kept)]),
            _ => false,
        }
    }

    /// Merges documents by field; `None` if one of them repeats a name.
    fn merge_documents(&mut self, documents: [&'a [u8]; 3]) -> Option<(u8, Vec<u8>)> {
        let [before, after, wanted] = documents.map(Fields::of);
        let before = before?;
        let after = after?;
        let wanted = wanted?;

        // The result has the order of `wanted`, unless the kept change has reordered the fields.
        let is_reordered = !before.names_in(&after).eq(after.names_in(&before));
        let (first, second) = if is_reordered {
            (&after, &wanted)
        } else {
            (&wanted, &after)
        };

        let mut seen = BTreeSet::new();
        let mut out = Vec::new();
        let names = first.names.iter().chain(&second.names).chain(&before.names);
        for name in names.filter(|name| seen.insert(**name)) {
            self.path.push(name);
            let values = [&before, &after, &wanted].map(|fields| fields.values.get(name).copied());
            if let Some((kind, value)) = self.merge_value(values) {
                raw::element(
                    &mut out,
                    Element {
                        kind,
                        name,
                        value: &value,
                    },
                );
            }
            self.path.pop();
        }
        Some((kind::DOCUMENT, document_from_elements(&out)))
    }
}

/// The fields of a document without repeated names: in their order, and by name.
pub(super) struct Fields<'a> {
    names: Vec<&'a [u8]>,
    pub values: BTreeMap<&'a [u8], Value<'a>>,
}

impl<'a> Fields<'a> {
    pub fn of(document: &'a [u8]) -> Option<Fields<'a>> {
        let all: Vec<Element<'a>> = raw::elements(document).collect::<Result<_, _>>().ok()?;
        let fields = Fields {
            names: all.iter().map(|field| field.name).collect(),
            values: all
                .iter()
                .map(|field| (field.name, (field.kind, field.value)))
                .collect(),
        };
        (fields.values.len() == all.len()).then_some(fields)
    }

    fn names_in(&self, other: &Fields<'a>) -> impl Iterator<Item = &&'a [u8]> {
        self.names.iter().filter(|name| other.values.contains_key(*name))
    }
}

/// `wanted + after − before` in the widest of their types; `None` unless that is exact.
fn merge_counter(values: [Option<Value<'_>>; 3]) -> Option<(u8, Vec<u8>)> {
    let integer = |value: Option<Value<'_>>| match value {
        None => Some(0),
        Some((kind::DOUBLE, bytes)) => {
            let number = f64::from_le_bytes(bytes.try_into().ok()?);
            (number.fract() == 0.0 && number.abs() <= EXACT_DOUBLES as f64).then_some(number as i128)
        }
        Some((kind, value)) => Element { kind, name: b"", value }.number().map(i128::from),
    };

    let [before, after, wanted] = values;
    // A missing counter is 0, but a kept change that removes it is no increment.
    let sum = integer(wanted)? + integer(Some(after?))? - integer(before)?;
    let has = |wanted| values.iter().flatten().any(|(kind, _)| *kind == wanted);
    if has(kind::DOUBLE) {
        (sum.abs() <= EXACT_DOUBLES).then(|| (kind::DOUBLE, (sum as f64).to_le_bytes().into()))
    } else if has(kind::INT64) {
        Some((kind::INT64, i64::try_from(sum).ok()?.to_le_bytes().into()))
    } else {
        Some((kind::INT32, i32::try_from(sum).ok()?.to_le_bytes().into()))
    }
}

/// Describes a conflict at a path, or without one a conflict about the whole document.
fn conflict(path: Option<String>, values: [Option<Value<'_>>; 3]) -> Conflict {
    let kind = match (&path, values) {
        (None, [None, ..]) => ConflictKind::InsertedAgain,
        (None, [_, None, _]) => ConflictKind::DeletedLater,
        (None, [.., None]) => ConflictKind::ChangedLater,
        _ => {
            let elements = values.map(|value| value.map(|(kind, value)| Element { kind, name: b"", value }));
            let texts = json::briefs_in_contrast(elements);
            let [before, after, wanted] = texts.map(|text| text.unwrap_or_else(|| "missing".to_owned()));
            let detail = format!("was {wanted}, became {before}, then {after}");
            return Conflict {
                kind: ConflictKind::ChangedAgain,
                path,
                detail,
            };
        }
    };
    Conflict::new(kind, "")
}

/// `wanted` with the value that `source` has at a path. A parent that is no document in `wanted` stays as it is.
pub(super) fn with_field_of(wanted: &[u8], source: &[u8], path: &str) -> Vec<u8> {
    let (name, rest) = match path.split_once('.') {
        Some((name, rest)) => (name, Some(rest)),
        None => (path, None),
    };

    let mut theirs = raw::find(source, name).ok().flatten();
    let mut out = Vec::new();
    for field in raw::elements(wanted).flatten() {
        match (field.name == name.as_bytes(), rest, field.document()) {
            (true, None, _) => {
                if let Some(theirs) = theirs.take() {
                    raw::element(&mut out, theirs);
                }
            }
            (true, Some(rest), Some(inner)) => {
                let source = theirs
                    .and_then(|theirs| theirs.document())
                    .unwrap_or(&raw::EMPTY_DOCUMENT);
                raw::element(
                    &mut out,
                    Element {
                        value: &with_field_of(inner, source, rest),
                        ..field
                    },
                );
            }
            _ => raw::element(&mut out, field),
        }
    }

    // A field that only `source` has is appended.
    match (theirs, rest) {
        (Some(theirs), None) => raw::element(&mut out, theirs),
        (Some(theirs), Some(rest)) if theirs.document().is_some() && raw::find(wanted, name) == Ok(None) => {
            let value = &with_field_of(&raw::EMPTY_DOCUMENT, theirs.value, rest);
            if *value != raw::EMPTY_DOCUMENT {
                raw::element(&mut out, Element { value, ..theirs });
            }
        }
        _ => {}
    }
    document_from_elements(&out)
}

#[cfg(test)]
mod tests {
    use ConflictKind::*;
    use headwater_model::Ts;

    use super::*;

    fn document(text: &str) -> Option<Bytes> {
        (text != "-").then(|| headwater_query::parse_document(text).unwrap().into_bytes().into())
    }

    fn in_1970() -> Rules<'static> {
        let times = Times {
            selected: Period::at(Ts(1)),
            kept: Period::at(Ts(2)),
        };
        Rules {
            times: Some(times),
            ..Rules::default()
        }
    }

    /// `history` has the document before the mistake, after it, and after a later change.
    fn merged(history: &str, rules: Rules<'_>) -> Result<Option<Bytes>, ConflictKind> {
        let states: Vec<_> = history.split(' ').map(document).collect();
        let (merged, conflict) = merge([1, 2, 0].map(|n| states[n].as_ref()), rules);
        conflict.map_or(Ok(merged), |conflict| Err(conflict.kind))
    }

    #[test]
    fn a_later_change_is_kept_or_is_a_conflict() {
        let rules = Rules {
            counters: &["c.n".to_owned(), "n".to_owned()],
            ..Rules::default()
        };
        for (history, wanted) in [
            ("{a:1,b:1} {b:1} {b:2,c:3}", Ok("{a:1,b:2,c:3}")),
            ("{d:{x:1,y:1}} {d:{x:2,y:1}} {d:{x:2}}", Ok("{d:{x:1}}")),
            ("{a:1,b:1,c:1} {b:1,c:1} {c:1,b:1}", Ok("{c:1,b:1,a:1}")),
            ("{a:1} {a:2} {a:1}", Err(ChangedAgain)),
            ("{a:1} {a:2} {a:NumberLong(2)}", Err(ChangedAgain)),
            ("{} {a:2} {}", Err(ChangedAgain)),
            ("{l:[1,2]} {l:[1,9]} {l:[1,9,3]}", Ok("{l:[1,2,3]}")),
            ("{l:[1,2]} {l:[1,9]} {l:[1,9,2]}", Err(ChangedAgain)),
            ("{c:{n:5}} {c:{}} {c:{n:NumberLong(2)}}", Ok("{c:{n:NumberLong(7)}}")),
            ("{n:5} {n:0} {n:0.5}", Err(ChangedAgain)),
            ("{n:5} {n:0} {}", Err(ChangedAgain)),
            ("{n:2147483647} {n:0} {n:1}", Err(ChangedAgain)),
            ("{a:1} {a:2} -", Err(DeletedLater)),
            ("{a:1} - {a:1}", Err(InsertedAgain)),
            ("- {a:1} {a:2}", Err(ChangedLater)),
            ("- {a:1} -", Ok("-")),
            (
                "{__safeContent__:[1]} {__safeContent__:[2]} {__safeContent__:[2,3]}",
                Err(Definition),
            ),
        ] {
            assert_eq!(merged(history, rules), wanted.map(document), "{history}");
        }
    }

    #[test]
    fn arrays_are_merged_unless_both_sides_touched_an_element_or_it_is_not_distinct() {
        let of_list = |lists: &str| Vec::from_iter(lists.split(' ').map(|list| format!("{{l:{list}}}"))).join(" ");
        let with_ids = "[{_id:1,n:1},{_id:2,n:1}] [{_id:1,n:9},{_id:2,n:9}] [{_id:1,n:3},{_id:2,n:9}]";
        for (history, prefer, wanted) in [
            (
                "['train'] ['train','test'] ['train','test','seen']",
                None,
                Some("['train','seen']"),
            ),
            ("[1,2] [1] [1,3]", None, Some("[1,2,3]")),
            ("[2,1] [1] [3,1]", None, Some("[3,2,1]")),
            ("[1,2] [] [3]", None, Some("[1,2,3]")),
            ("[1,2] [1,9] [0,9]", None, Some("[0,2]")),
            ("[1,2,3] [1,2,3,9] [1,3,9]", None, Some("[1,3]")),
            ("[2,1] [1,2] [1,2,3]", None, Some("[2,1,3]")),
            ("[2,1] [1,2] [1,3,2]", None, None),
            ("[2,1,3] [1,2,3] [1,3,2]", None, None),
            ("[1,2] [1,9] [1,8]", None, None),
            ("[1,2] [1,9] [1,8]", Some(Preference::Later), Some("[1,8]")),
            ("[1,2] [1] [1,2,3]", None, None),
            ("[1] [1,1] [1,1,2]", None, None),
            ("[0,0] [0,9] [0,9,3]", None, Some("[0,0,3]")),
            (
                "[{_id:1,n:1},{_id:2,n:1}] [{_id:1,n:9},{_id:2,n:1}] [{_id:2,n:3},{_id:1,n:9}]",
                None,
                Some("[{_id:2,n:3},{_id:1,n:1}]"),
            ),
            ("[{_id:1,n:1}] [] [{_id:1,n:2}]", None, None),
            (with_ids, None, None),
            (with_ids, Some(Preference::Later), Some("[{_id:1,n:3},{_id:2,n:1}]")),
        ] {
            let rules = Rules {
                prefer,
                ..Rules::default()
            };
            let wanted = wanted.map(|list| document(&of_list(list))).ok_or(ChangedAgain);
            assert_eq!(merged(&of_list(history), rules), wanted, "{history}");
        }
    }

    #[test]
    fn a_conflict_in_a_long_array_shows_where_the_values_differ() {
        let same = "'same',".repeat(100);
        let states = [("wrong", "end"), ("wrong", "later"), ("right", "end")]
            .map(|(middle, last)| document(&format!("{{l:[{same}'{middle}',{same}'{last}']}}")));
        let (_, conflict) = merge(states.each_ref().map(Option::as_ref), Rules::default());

        let detail = conflict.unwrap().detail;
        let words = ["right", "wrong", "end", "later"];
        assert!(
            words.iter().all(|word| detail.contains(word)) && detail.len() < 600,
            "{detail}"
        );
    }

    #[test]
    fn a_preference_decides_only_the_paths_in_conflict() {
        for (prefer, wanted) in [
            (Preference::Earlier, "{a:1,b:1,c:3}"),
            (Preference::Later, "{a:3,b:1,c:3}"),
        ] {
            let rules = Rules {
                prefer: Some(prefer),
                ..Rules::default()
            };
            assert_eq!(merged("{a:1,b:1} {a:2,b:2} {a:3,b:2,c:3}", rules), Ok(document(wanted)));
        }
    }

    #[test]
    fn the_later_time_stamp_stays_in_every_form_and_other_times_are_data() {
        // The mistake is at 08:00 on 15 January 2027, and the later write at 08:20.
        let times = Times {
            selected: Period::at(Ts::new(1_800_000_000, 1)),
            kept: Period::at(Ts::new(1_800_001_200, 1)),
        };
        let rules = Rules {
            times: Some(times),
            ..Rules::default()
        };

        for (field, selected, kept, is_stamp) in [
            (
                "t",
                "ISODate('2027-01-15T07:59:58Z')",
                "ISODate('2027-01-15T08:20:00Z')",
                true,
            ),
            (
                "t",
                "ISODate('2027-01-15T13:30:00Z')",
                "ISODate('2027-01-15T13:50:00Z')",
                true,
            ),
            (
                "t",
                "'2027-01-15T09:00:00.123+01:00'",
                "'2027-01-15T08:20:00.456Z'",
                true,
            ),
            ("t", "'2027-01-15 03:00:00.000001'", "'2027-01-15 03:20:00'", true),
            (
                "t",
                "'Fri, 15 Jan 2027 08:00:00 GMT'",
                "'Fri, 15 Jan 2027 08:20:00 GMT'",
                true,
            ),
            ("t", "1800000000", "1800001200.5", true),
            (
                "t",
                "NumberLong('1800000000000')",
                "NumberLong('1800001200000000')",
                true,
            ),
            ("t", "Timestamp(1800000000,1)", "Timestamp(1800001200,1)", true),
            ("_version", "1", "2", true),
            ("__v", "7", "2", false),
            ("version", "1", "2", false),
            ("revision_id", "BinData(0,'AAAA')", "BinData(0,'BBBB')", true),
            ("revision_id", "'5f0c'", "'9b7d'", false),
            ("_etag", "'5f0c'", "'9b7d'", true),
            ("t", "'5f0c'", "'9b7d'", false),
            ("t", "1800003600", "1800004800", false),
            (
                "t",
                "ISODate('2027-01-15T08:00:00Z')",
                "ISODate('2027-01-15T09:20:00Z')",
                false,
            ),
            (
                "t",
                "ISODate('2027-02-15T08:00:00Z')",
                "ISODate('2027-01-15T08:20:00Z')",
                false,
            ),
            ("t", "ISODate('2027-01-15T08:00:00Z')", "null", false),
        ] {
            let state = |a: u8, stamp: &str| document(&format!("{{a:{a},meta:{{{field}:{stamp}}}}}"));
            let states = [state(2, selected), state(2, kept), state(1, "0")];
            let (result, conflict) = merge(states.each_ref().map(Option::as_ref), rules);

            assert_eq!(conflict.is_none(), is_stamp, "{selected}, {kept}");
            assert_eq!(result == state(1, kept), is_stamp, "{selected}, {kept}");
        }
    }

    #[test]
    fn a_value_that_the_mistake_lowered_is_no_stamp() {
        for (history, wanted) in [
            ("{__v:50} {__v:51} {__v:52}", Ok("{__v:52}")),
            ("{} {__v:0} {__v:1}", Ok("{__v:1}")),
            ("{__v:50} {__v:0} {__v:1}", Err(ChangedAgain)),
            ("{t:Date(900000000)} {t:Date(1)} {t:Date(2)}", Err(ChangedAgain)),
        ] {
            assert_eq!(merged(history, in_1970()), wanted.map(document), "{history}");
        }
    }

    #[test]
    fn a_preference_for_earlier_values_includes_stamps_unless_they_are_kept() {
        for (keeps_stamps, wanted) in [(false, "{t:Date(1)}"), (true, "{t:Date(3)}")] {
            let rules = Rules {
                prefer: Some(Preference::Earlier),
                keeps_stamps,
                ..in_1970()
            };
            assert_eq!(
                merged("{t:Date(1)} {t:Date(2)} {t:Date(3)}", rules),
                Ok(document(wanted))
            );
        }
    }

    #[test]
    fn a_kept_field_is_taken_from_the_source() {
        for case in [
            ["{m:{t:1,x:1},z:1}", "{m:{t:2,x:2}}", "{m:{t:2,x:1},z:1}"],
            ["{m:{t:1,x:1}}", "{}", "{m:{x:1}}"],
            ["{}", "{m:{t:2,x:2}}", "{m:{t:2}}"],
            ["{m:1}", "{m:{t:2}}", "{m:1}"],
        ] {
            let [wanted, source, result] = case.map(|text| document(text).unwrap());
            assert_eq!(with_field_of(&wanted, &source, "m.t"), result, "{case:?}");
        }
    }
}
