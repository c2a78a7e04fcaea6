use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, Regex, Timestamp, bson};
use headwater_query::{parse_document, parse_value};

#[test]
fn values_are_read_as_mongosh_reads_them() {
    let binary = |subtype, bytes: &[u8]| {
        Bson::Binary(Binary {
            subtype,
            bytes: bytes.to_vec(),
        })
    };
    let regex = Regex {
        pattern: r"a[/]\/".try_into().unwrap(),
        options: "im".try_into().unwrap(),
    };
    let cases: &[(Bson, &[&str])] = &[
        (
            bson!({ "a.b": [1], "$ü": null }),
            &["{a.b: [1,], $ü: null,}", "/* x */ {'a.b': [1], // y\n \"$ü\": null} "],
        ),
        (
            bson!(-26),
            &[
                "-26",
                "-0x1A",
                "-0o32",
                "-0b11010",
                "NumberInt('-26')",
                "{$numberInt: '-26'}",
            ],
        ),
        (bson!(5.0), &["5.0", ".5e+1", "Double(5)", "{$numberDouble: '5'}"]),
        (bson!(5i64), &["NumberLong(5)", "Long('5')", "{$numberLong: '5'}"]),
        (
            bson!(9007199254740993i64),
            &["9007199254740993", "NumberLong(9007199254740993)"],
        ),
        (
            Bson::Decimal128("1.10".parse().unwrap()),
            &["NumberDecimal('1.10')", "{$numberDecimal: '1.10'}"],
        ),
        (
            bson!("'😀\n"),
            &[r"'\'😀\n'", r#""'\ud83d\ude00\x0a""#, r"'\u0027\u{1f600}\n'"],
        ),
        (
            Bson::ObjectId([0xAB; 12].into()),
            &[
                "ObjectId('abababababababababababab')",
                "{$oid: 'abababababababababababab'}",
            ],
        ),
        (
            DateTime::from_millis(86_400_000).into(),
            &[
                "ISODate('1970-01-02')",
                "ISODate('1970-01-02 00:00')",
                "new Date('1970-01-02T01:00:00.000+01:00')",
                "new Date(86400000)",
                "{$date: '1970-01-02T00:00:00Z'}",
                "{$date: {$numberLong: '86400000'}}",
            ],
        ),
        (
            DateTime::from_millis(253_402_300_799_999).into(),
            &["ISODate('9999-12-31T23:59:59.999Z')"],
        ),
        (
            Timestamp { time: 7, increment: 2 }.into(),
            &[
                "Timestamp(7, 2)",
                "Timestamp({t: 7, i: 2})",
                "{$timestamp: {t: 7, i: 2}}",
            ],
        ),
        (
            binary(BinarySubtype::Generic, b"a"),
            &[
                "BinData(0, 'YQ==')",
                "HexData(0, '61')",
                "Binary.createFromBase64('YQ==', 0)",
            ],
        ),
        (
            binary(BinarySubtype::Uuid, &[0x11; 16]),
            &["UUID('11111111-1111-1111-1111-111111111111')"],
        ),
        (regex.into(), &[r"/a[/]\//mi", r"new RegExp('a[/]\\/', 'im')"]),
        (Bson::MinKey, &["MinKey", "MinKey()", "{$minKey: 1}"]),
        (
            bson!({ "$regex": "a", "$options": "i" }),
            &["{$regex: 'a', $options: 'i'}"],
        ),
    ];
    for (expected, texts) in cases {
        for text in *texts {
            assert_eq!(parse_value(text), Ok(expected.clone().try_into().unwrap()), "{text}");
        }
    }
}

#[test]
fn a_mistake_is_reported_with_its_position() {
    for (text, expected) in [
        ("", "1: the text ends where a document"),
        ("customer: 7", "1: a document such as"),
        ("{ä: open}", "5: \"open\" is not a value: put a string in quotes"),
        ("{a: 1", "6: the text ends where ',' or '}'"),
        ("{a: 1} {b: 1}", "8: the end is expected"),
        ("{a: 1, a: 2}", "8: the field \"a\" appears twice"),
        ("{a: {: 1}}", "6: the name of a field"),
        ("{a: 'x}", "5: the string has no closing quote"),
        (r"{a: '\d'}", "6: this escape is invalid"),
        (r"{a: '\ud83d'}", "6: this escape is invalid"),
        ("{a: 007}", "5: \"007\" is not a number"),
        ("{a: 2026-01-31}", "5: \"2026-01-31\" is not a number"),
        ("{a: ObjectId('12')}", "5: ObjectId() needs 24"),
        ("{a: NumberInt(3000000000)}", "5: NumberInt() needs"),
        ("{a: new Date()}", "5: Date() needs"),
        ("{a: new Date('2026-01-31T15:20')}", "5: Date() needs"),
        ("{a: ISODate('2026-02-30')}", "5: ISODate() needs"),
        ("{a: Date.now()}", "5: the function \"Date.now\" is not supported"),
        ("{a: {$numberLong: '1', b: 2}}", "5: this $numberLong is not valid"),
    ] {
        let error = parse_document(text).unwrap_err().to_string();
        assert!(
            error.starts_with(&format!("at character {expected}")),
            "{text}: {error}"
        );
    }
}
