//! Generates values for indexes: every type, the borders of the encodings, and nests of arrays and objects.

use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Decimal128, Document, Timestamp};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const RARE: &str = r#"{all: [null, true, false, undefined, MinKey, MaxKey, /a/, /^a/im, {$symbol: 'a'}, {$code: 'a\0b'},
    {$code: 'a', $scope: {a: 'A', b: 1.0}}, {$dbPointer: {$ref: 'd.c', $id: {$oid: '000000000000000000000001'}}},
    UUID('00112233445566778899aabbccddeeff'), NaN, Infinity, -Infinity, 0, Long(0), 0.0, -0.0, {}, '', Decimal128('NaN'),
    Decimal128('Infinity'), Decimal128('-Infinity'), Decimal128('9223372036854775808'), Decimal128('-1E+22'),
    Decimal128('4611686018427387904.00'), Decimal128('0.00000000023283064365386962890625')]}"#;

pub struct Values {
    pub rng: SmallRng,
    rare: Vec<Bson>,
}

/// Both sides of each power of two, with both signs and in each type that holds them.
pub fn borders() -> Vec<Bson> {
    let powers = std::iter::successors(Some(f64::from_bits(1)), |power| Some(power * 2.0)).take(2098);
    let doubles = powers
        .flat_map(|power| [power.next_down(), power, power.next_up()])
        .flat_map(|n| [n, -n]);
    let whole = (0..64)
        .flat_map(|bits| [-1, 0, 1].map(|step| (1_i128 << bits) + step))
        .flat_map(|n| [n, -n]);
    let whole = whole.flat_map(|n| [i32::try_from(n).map(Bson::from), i64::try_from(n).map(Bson::from)]);
    doubles.map(Bson::from).chain(whole.flatten()).collect()
}

impl Values {
    pub fn new(seed: u64) -> anyhow::Result<Values> {
        let rare = Document::try_from(headwater_query::parse_document(RARE)?)?
            .get_array("all")?
            .clone();
        Ok(Values {
            rng: SmallRng::seed_from_u64(seed),
            rare,
        })
    }

    /// Mostly short, and now and then beyond each border of lengths.
    fn length(&mut self) -> usize {
        match self.rng.random_range(0..400) {
            0 => self.rng.random_range(8000..15_000),
            1..40 => [58, 122, 250][self.rng.random_range(0..3)] + self.rng.random_range(0..10),
            _ => self.rng.random_range(0..6),
        }
    }

    /// A decimal with up to 15 significant digits, or a zero with any exponent.
    fn decimal(&mut self) -> Decimal128 {
        let (digits, zeros) = (
            self.rng.random_range(0..=15),
            self.rng.random_range(0..=19) * self.rng.random_range(0..2),
        );
        let coefficient = self.rng.random_range(0..10_u128.pow(digits)) * 10_u128.pow(zeros);
        let least = if self.rng.random_bool(0.2) { 6101 } else { 6168 };
        let exponent = match coefficient {
            0 => self.rng.random_range(0..12288),
            _ => self.rng.random_range(least..=6191 - digits) - zeros,
        };
        let sign = self.rng.random_range(0..2_u128);
        Decimal128::from_bytes((sign << 127 | u128::from(exponent) << 113 | coefficient).to_le_bytes())
    }

    pub fn scalar(&mut self) -> Bson {
        let (length, whole) = (self.length(), self.rng.random::<i64>() >> self.rng.random_range(0..64));
        let rng = &mut self.rng;
        match rng.random_range(0..15) {
            0 => (whole as i32).into(),
            1 => whole.into(),
            2 => f64::from_bits(rng.random()).into(),
            3 => (whole as f64 / 100.0).into(),
            4 => rng.random_range(0..10).into(),
            5 | 6 => (0..length)
                .filter_map(|_| ['a', 'b', '\0', 'é'].choose(rng))
                .collect::<String>()
                .into(),
            7 => format!("{}{whole}", "p".repeat(length)).into(),
            8 => Binary {
                subtype: [
                    BinarySubtype::Generic,
                    BinarySubtype::BinaryOld,
                    BinarySubtype::UserDefined(200),
                ][rng.random_range(0..3)],
                bytes: (0..length).map(|_| rng.random()).collect(),
            }
            .into(),
            9 => bson::oid::ObjectId::from_bytes(rng.random()).into(),
            10 => DateTime::from_millis(whole).into(),
            11 => Timestamp {
                time: rng.random(),
                increment: rng.random(),
            }
            .into(),
            12 => self.rare[rng.random_range(0..self.rare.len())].clone(),
            _ => self.decimal().into(),
        }
    }

    pub fn nest(&mut self, depth: usize) -> Bson {
        match self.rng.random_range(0..4) {
            0 if depth > 0 => (0..self.rng.random_range(0..4)).map(|_| self.nest(depth - 1)).collect(),
            1 | 2 if depth > 0 => self.object(depth - 1).into(),
            _ => self.scalar(),
        }
    }

    pub fn object(&mut self, depth: usize) -> Document {
        let field =
            |(name, share): (&str, f64)| self.rng.random_bool(share).then(|| (name.to_owned(), self.nest(depth)));
        [("a", 0.8), ("a.b", 0.05), ("b", 0.7)]
            .into_iter()
            .filter_map(field)
            .collect()
    }
}
