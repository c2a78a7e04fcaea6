//! No input causes a panic, and valid BSON is never reported as damaged.

use bson::{Bson, Document, RawBson, RawDocument, RawDocumentBuf, doc, rawdoc};
use headwater_oplog::validate;
use headwater_query::{Collation, Filter, Projection, QueryError, Sort, parse_value};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

const FIELDS: &str = "a b 0 _id";
const NAMES: &str = "a a a b b a.b a.0 a.0.b _id . $ $and $or $nor $eq $ne $lt $gte $in $nin $all $not $exists $type $mod \
    $size $regex $options $elemMatch $bitsAllSet $bitsAnyClear $slice $ref $id locale strength";
const TOKENS: &str = r#"{ } [ ] ( ) , : ' " / \ * - . 0 1 e x é 😀 \u \x d83d {a: new Date( 99999999999999999999"#;
const FUNCTIONS: &str =
    "ObjectId UUID ISODate Date Int32 Long Double NumberDecimal Timestamp BinData HexData RegExp DBRef";
const WRAPPERS: &str = "$oid $date $numberInt $numberDouble $numberDecimal $binary $uuid $timestamp $code $dbPointer";

fn one_of(list: &str) -> impl Strategy<Value = String> + use<> {
    select(list.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

fn value(names: &'static str) -> impl Strategy<Value = Bson> {
    let scalar = prop_oneof![
        4 => (-1..3).prop_map(Bson::Int32),
        1 => select(vec![i64::MIN, i64::MAX]).prop_map(Bson::Int64),
        1 => any::<f64>().prop_map(Bson::Double),
        1 => any::<i64>().prop_map(|at| bson::DateTime::from_millis(at).into()),
        1 => (any::<i64>(), -40..40).prop_map(|(digits, power)| Bson::Decimal128(format!("{digits}E{power}").parse().unwrap())),
        2 => ".{0,4}".prop_map(Bson::String),
        2 => one_of("null true undefined MinKey NaN /a/i HexData(0,'ff') Timestamp(1,2) {$code:'a',$scope:{a:Long(1)}}")
            .prop_map(|text| parse_value(&text).unwrap().try_into().unwrap()),
    ];
    scalar.prop_recursive(4, 24, 2, move |inner| {
        let fields = vec((one_of(names), inner.clone()), 0..3);
        prop_oneof![
            vec(inner, 0..3).prop_map(Bson::Array),
            fields.prop_map(|fields| Document::from_iter(fields).into())
        ]
    })
}

/// The bytes of a document, of which every fourth has a changed byte.
fn bytes(documents: impl Strategy<Value = Document>) -> impl Strategy<Value = Vec<u8>> {
    (
        documents,
        prop::option::weighted(0.25, (any::<Index>(), prop_oneof![0..20u8, any::<u8>()])),
    )
        .prop_map(|(document, damage)| {
            let mut bytes = RawDocumentBuf::try_from(&document).unwrap().into_bytes();
            if let Some((at, byte)) = damage {
                *at.get_mut(&mut bytes) = byte;
            }
            bytes
        })
}

fn document(names: &'static str) -> impl Strategy<Value = Document> {
    vec((one_of(names), value(names)), 1..3).prop_map(Document::from_iter)
}

fn text() -> impl Strategy<Value = String> {
    let argument = || {
        prop_oneof![
            value(FIELDS).prop_map(|value| value.into_relaxed_extjson().to_string()),
            "'-?[0-9]{0,40}[.é]?[0-9]{0,40}([eE]-?[0-9]{1,6})?'",
            "'[01]?[.][0-9]{0,9}E-?3276[0-9]'",
            "'(-00)?(9999|0000)-(01|12)-(01|31)T23:59:(59|60)[+-]2[0-9]:00'",
        ]
    };
    prop_oneof![
        vec(one_of(TOKENS), 0..12).prop_map(|tokens| tokens.concat()),
        (one_of(FUNCTIONS), vec(argument(), 1..3))
            .prop_map(|(name, arguments)| format!("{name}({})", arguments.join(","))),
        (one_of(WRAPPERS), argument()).prop_map(|(name, argument)| format!("{{{name}: {argument}}}")),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(if std::env::var_os("HEADWATER_LONG").is_some() { 100_000 } else { 5_000 }))]

    #[test]
    fn any_text_is_read_or_refused(text in text()) {
        match parse_value(&text) {
            Ok(value) => prop_assert_eq!(validate::document(rawdoc! { "a": value }.as_bytes()), Ok(())),
            Err(QueryError::Syntax { position, .. }) => prop_assert!(position <= text.chars().count() + 1),
            Err(other) => prop_assert!(false, "{}", other),
        }
    }

    #[test]
    fn canonical_extended_json_is_read_exactly(value in value(NAMES)) {
        let read = parse_value(&value.clone().into_canonical_extjson().to_string())?;
        prop_assert_eq!(rawdoc! { "a": read }, rawdoc! { "a": RawBson::try_from(value)? });
    }

    #[test]
    fn any_query_over_any_bytes_is_answered_or_refused(
        query in bytes(prop_oneof![document(NAMES), document(NAMES).prop_map(|inner| doc! { "a": inner })]),
        document in bytes(document(FIELDS)),
        collation in select(vec![rawdoc! {}, rawdoc! { "locale": "en", "numericOrdering": true }]),
    ) {
        let Ok(query) = RawDocument::from_bytes(&query) else { return Ok(()) };
        let collation = Collation::parse(query).or(Collation::parse(&collation))?;
        let results = [
            Filter::parse(query, &collation).map(|filter| filter.matches(&document).map(|_| drop(filter.id_ranges()))),
            Sort::parse(query, &collation).map(|sort| sort.key(&document).map(drop)),
            Projection::parse(query, &collation).map(|projection| Ok(validate::document(&projection.apply(&document)?)?)),
        ];
        let reports_damage = results.iter().any(|result| matches!(result, Ok(Err(QueryError::Bson(_)))));
        prop_assert!(!reports_damage || validate::document(&document).is_err(), "{:?}", results);
    }
}
