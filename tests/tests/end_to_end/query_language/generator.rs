//! Generates documents and questions. Both draw from few names and values, so that they often meet.

use std::ops::RangeInclusive;

use bson::{Bson, Document, bson, doc};
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

pub const FIELD_OPERATORS: [&str; 21] = [
    "$eq",
    "$ne",
    "$lt",
    "$lte",
    "$gt",
    "$gte",
    "$in",
    "$nin",
    "$all",
    "$not",
    "$exists",
    "$type",
    "$mod",
    "$size",
    "$regex",
    "$options",
    "$elemMatch",
    "$bitsAllSet",
    "$bitsAllClear",
    "$bitsAnySet",
    "$bitsAnyClear",
];
pub const CLAUSE_OPERATORS: [&str; 6] = ["$and", "$or", "$nor", "$comment", "$alwaysTrue", "$alwaysFalse"];
pub const LOCALES: [&str; 13] = [
    "de", "de_AT", "en", "en_US", "fr", "ga", "id", "it", "ms", "nl", "pt", "sw", "zu",
];

const NAMES: [&str; 3] = ["a", "b", "c"];

/// No two of the `ids` are equal under any collation, so a sort that ends in `_id` has one result.
const POOLS: &str = r#"{
    small: [0, 1, 2, 3, 5, -1, -2, 1.0, 2.5, Long(2), Decimal128('3.0')],
    numbers: [-0.0, 0.1, -2.5, 1e300, NaN, Infinity, -Infinity, 255, 2147483648, 9007199254740993, 9007199254740992.0,
        9223372036854775807, -9223372036854775808, 9223372036854775808.0, Decimal128('0.1'), Decimal128('2.5'),
        Decimal128('-3.5'), Decimal128('NaN'), Decimal128('-0'), Decimal128('1E+400'), Decimal128('-Infinity')],
    texts: ['', 'a', 'A', 'á', 'Á', 'ab', 'aB', 'b', 'B', 'a b', 'a\n', 'a\nb', 'a\0b', 'a2', 'a10', 'a02', 'ss', 'ß', 'я'],
    uncollated: ['日本', '😀', '٣', {$symbol: 'a'}, {$symbol: 'B'}],
    others: [null, null, null, true, false, undefined, MinKey, MaxKey, Date(-1), Date(5), Timestamp(1, 2),
        Timestamp(4000000000, 1), ObjectId('000000000000000000000001'), ObjectId('ff0000000000000000000000'), /a/, /^a/i,
        HexData(0, ''), HexData(0, '05'), HexData(128, '03'), HexData(0, '0100000000000000ff'), {$code: 'a'},
        UUID('00112233445566778899aabbccddeeff'), {$code: 'a', $scope: {a: 'A'}},
        {$dbPointer: {$ref: 'd.c', $id: {$oid: '000000000000000000000001'}}}],
    ids: [null, MinKey, MaxKey, NaN, 2.5, -1, 9007199254740993, Decimal128('0.1'), '', 'A', 'ab', 'b', 'a10', true, {},
        {a: 1}, {a: 'B', b: 2}, Date(5), Timestamp(1, 2), HexData(0, '05'), ObjectId('000000000000000000000001')],
    patterns: [/a/, /^a/i, /^a/, /a$/, /^b/m, /a.b/s, /a.b/, /a b/x, /\d+/, /^\w+$/, /á/i, /^.$/, /^(?!a)/, /(s)\1/,
        /(?<=a)b/i, /\bb/, /\p{Lu}/, /[[:alpha:]]{2}/, /^$/, /\Aa\z/, /b|2/u, /\s/, /\Qa\E/, /(?i)B/],
    types: ['number', 'double', 'string', 'object', 'array', 'binData', 'undefined', 'objectId', 'bool', 'date', 'null',
        'regex', 'dbPointer', 'javascript', 'symbol', 'javascriptWithScope', 'int', 'timestamp', 'long', 'decimal',
        'minKey', 'maxKey', -1, 1, 2.0, 4, 16, 127],
    masks: [0, 1, 2, 3, 5.0, Long(6), [], [0], [1, 2], [63], [0, 70], HexData(0, '01'), HexData(0, '020000000000000001')],
    yes: [1, 1, true, 2.5, Long(-1)],
    no: [0, 0, false, 0.0, Decimal128('0')],
}"#;

/// A document in the syntax of mongosh.
pub fn document(text: &str) -> Document {
    let raw = headwater_query::parse_document(text).unwrap_or_else(|error| panic!("{text}: {error}"));
    Document::try_from(raw).unwrap_or_else(|error| panic!("{text}: {error}"))
}

pub struct Generator {
    rng: SmallRng,
    pools: Document,
    /// Whether the questions about the current collection have collations.
    is_collated: bool,
    /// The documents and arrays within the current collection, as operands.
    containers: Vec<Bson>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Generator {
            rng: SmallRng::seed_from_u64(seed),
            pools: document(POOLS),
            is_collated: false,
            containers: Vec::new(),
        }
    }

    pub fn collection(&mut self, count: usize) -> Vec<Document> {
        self.is_collated = self.chance(0.25);
        let ids = self.pools.get_array("ids").cloned().unwrap_or_default();
        let ids = ids.into_iter().chain((0..).map(Bson::Int32)).take(count);
        let with_id = |id| {
            [("_id".to_owned(), id)]
                .into_iter()
                .chain(self.fields(3, 0.85))
                .collect()
        };
        let documents: Vec<Document> = ids.map(with_id).collect();
        self.containers = documents.iter().flat_map(Document::values).cloned().collect();
        self.containers
            .retain(|value| matches!(value, Bson::Array(_) | Bson::Document(_)));
        documents
    }

    pub fn question(&mut self) -> Document {
        let mut filter = self.filter(2);
        if self.chance(0.08) {
            filter.insert("$comment", self.draw("texts"));
        }
        let mut question = doc! { "filter": filter };
        if self.chance(0.3) {
            let pool = self.pick(&["yes", "no"]);
            question.insert("projection", self.projection(pool, true));
        }
        if self.chance(0.3) {
            let count = self.pick(&[0, 1, 1, 1, 2]);
            let mut paths = self.several(count..=count, Self::path);
            paths.retain(|path| path != "_id");
            paths.push("_id".to_owned());
            let sort: Document = paths
                .into_iter()
                .map(|path| (path, self.pick(&[1, -1]).into()))
                .collect();
            question.insert("sort", sort);
        }
        if self.is_collated {
            question.insert("collation", self.collation());
        }
        question
    }

    pub fn collation(&mut self) -> Document {
        let (strength, case_level) = (self.rng.random_range(1..=5), self.chance(0.3));
        let case_first = if strength > 2 || case_level {
            self.pick(&["off", "upper", "lower"])
        } else {
            "off"
        };
        let all = doc! {
            "locale": self.pick(&LOCALES), "strength": strength, "caseLevel": case_level, "caseFirst": case_first,
            "numericOrdering": self.chance(0.3), "normalization": self.chance(0.3), "backwards": false,
        };
        let is_needed = |name: &str| name == "locale" || name == "caseLevel" && case_first != "off";
        all.into_iter()
            .filter(|(name, _)| is_needed(name) || self.chance(0.7))
            .collect()
    }

    pub fn text_of(&mut self, alphabet: &[String]) -> String {
        self.several(1..=4, |this| this.pick(alphabet)).concat()
    }

    fn fields(&mut self, depth: usize, density: f64) -> Document {
        let mut names = NAMES.to_vec();
        names.retain(|_| self.chance(density));
        names.extend(self.chance(0.03).then_some("0"));
        names.shuffle(&mut self.rng);
        names
            .into_iter()
            .map(|name| (name.to_owned(), self.value(depth)))
            .collect()
    }

    fn value(&mut self, depth: usize) -> Bson {
        match self.rng.random_range(0..if depth == 0 { 10 } else { 18 }) {
            0..4 => self.draw("small"),
            4 => self.draw("numbers"),
            5 if !self.is_collated && self.chance(0.5) => self.draw("uncollated"),
            5..8 => self.draw("texts"),
            8..10 => self.draw("others"),
            10..13 => self.fields(depth - 1, 0.6).into(),
            13 => self.several(1..=3, |this| this.fields(depth - 1, 0.6)).into(),
            _ => self.several(0..=3, |this| this.value(depth - 1)).into(),
        }
    }

    fn operand(&mut self) -> Bson {
        match self.rng.random_range(0..10) {
            0 => self.containers.choose(&mut self.rng).cloned().unwrap_or_default(),
            1 => self.value(1),
            2 => Bson::Null,
            _ => self.value(0),
        }
    }

    fn operand_or_pattern(&mut self) -> Bson {
        if self.chance(0.1) {
            self.draw("patterns")
        } else {
            self.operand()
        }
    }

    fn path(&mut self) -> String {
        if self.chance(0.12) {
            return self.pick(&["_id", "_id", "_id", "_id", "_id.a"]).to_owned();
        }
        let more = self.pick(&[0, 0, 0, 0, 0, 1, 1, 1, 2, 3]);
        let mut parts = vec![self.pick(&NAMES)];
        parts.extend(self.several(more..=more, |this| this.pick(&["a", "b", "c", "0", "1"])));
        parts.join(".")
    }

    fn filter(&mut self, depth: usize) -> Document {
        let count = self.pick(&[1, 1, 1, 1, 2]);
        (0..count).map(|_| self.clause(depth)).collect()
    }

    fn clause(&mut self, depth: usize) -> (String, Bson) {
        match self.rng.random_range(0..10) {
            0..3 if depth > 0 => {
                let mut filters = self.several(1..=3, |this| this.filter(depth - 1));
                if self.chance(0.7) {
                    filters.push(doc! { self.pick(&["$alwaysTrue", "$alwaysTrue", "$alwaysFalse"]): 1 });
                }
                (self.pick(&["$and", "$and", "$or", "$nor"]).to_owned(), filters.into())
            }
            3 => (self.path(), self.operand_or_pattern()),
            // These two rarely match, so they need more questions.
            4 => (self.path(), self.operator("$elemMatch", depth).into()),
            5 if self.chance(0.5) => (self.path(), self.operator("$all", depth).into()),
            _ => (self.path(), self.operators(depth).into()),
        }
    }

    fn operators(&mut self, depth: usize) -> Document {
        let count = self.pick(&[1, 1, 1, 1, 2]);
        let names = self.several(count..=count, |this| this.pick(&FIELD_OPERATORS));
        names.into_iter().flat_map(|name| self.operator(name, depth)).collect()
    }

    fn operator(&mut self, name: &str, depth: usize) -> Document {
        let inner = depth.saturating_sub(1);
        let argument = match name {
            // An argument of any type, which is mostly wrong.
            _ if self.chance(0.02) => self.operand(),
            "$all" if self.chance(0.2) => self.several(1..=2, |this| this.operator("$elemMatch", inner)).into(),
            "$all" => self.several(0..=2, Self::operand_or_pattern).into(),
            "$in" | "$nin" => self.several(0..=5, Self::operand_or_pattern).into(),
            "$not" if self.chance(0.8) => self.operators(inner).into(),
            "$not" | "$regex" => self.draw("patterns"),
            "$options" => match self.draw("patterns") {
                Bson::RegularExpression(regex) => {
                    return doc! { "$regex": regex.pattern.as_str(), name: regex.options.as_str() };
                }
                other => other,
            },
            "$exists" => self.chance(0.5).into(),
            "$type" if self.chance(0.5) => self.draw("types"),
            "$type" => self.several(1..=3, |this| this.draw("types")).into(),
            "$mod" => bson!([self.draw("small"), self.pick(&[0.0, 0.0, 1.0, 1.5, -1.0])]),
            "$size" => self.rng.random_range(0..4).into(),
            "$elemMatch" if self.chance(0.5) => self.operators(inner).into(),
            "$elemMatch" => self.filter(inner).into(),
            _ if name.starts_with("$bits") => self.draw("masks"),
            _ => self.operand(),
        };
        doc! { name: argument }
    }

    fn projection(&mut self, pool: &str, is_top: bool) -> Document {
        let field = |this: &mut Self| {
            let name = this.pick(&NAMES).to_owned();
            let path = if is_top { this.path() } else { name.clone() };
            match this.rng.random_range(0..12) {
                0 => (path, bson!({ "$slice": this.draw("small") })),
                1 => (
                    path,
                    bson!({ "$slice": [this.rng.random_range(-4..4), this.rng.random_range(1..3)] }),
                ),
                2 | 3 if is_top => (name, this.operator("$elemMatch", 1).into()),
                4 => (name, this.projection(pool, false).into()),
                5 => ("_id".to_owned(), this.chance(0.5).into()),
                _ => (path, this.draw(pool)),
            }
        };
        self.several(1..=3, field).into_iter().collect()
    }

    fn draw(&mut self, pool: &str) -> Bson {
        let value = self
            .pools
            .get_array(pool)
            .ok()
            .and_then(|values| values.choose(&mut self.rng));
        value.unwrap_or_else(|| panic!("there is no pool {pool}")).clone()
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.rng.random_range(0..items.len())].clone()
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    fn several<T>(&mut self, count: RangeInclusive<usize>, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.rng.random_range(count)).map(|_| item(self)).collect()
    }
}
