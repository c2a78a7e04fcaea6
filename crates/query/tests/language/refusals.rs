use bson::{RawDocumentBuf, rawdoc};
use headwater_model::limits;
use headwater_query::{Collation, Filter, Interrupt, Projection, QueryError, Sort, parse_document};

/// Evaluates the fields of a `find` command for the one in `document`.
fn matches(question: &str) -> Result<bool, QueryError> {
    let (question, empty) = (parse_document(&format!("{{{question}}}"))?, RawDocumentBuf::new());
    let part = |name| question.get_document(name).unwrap_or(&empty);
    let (collation, document) = (Collation::parse(part("collation"))?, part("document").as_bytes());
    Projection::parse(part("projection"), &collation)?.apply(document)?;
    Sort::parse(part("sort"), &collation)?.key(document)?;
    Filter::parse(part("filter"), &collation)?.matches(document)
}

#[test]
fn what_is_not_supported_is_named() {
    for (question, name) in [
        ("filter: {$or: [{}, {$where: 'true'}]}", "$where"),
        ("filter: {$expr: {$function: {}}}", "$function"),
        ("filter: {$text: {$search: 'a'}}", "$text"),
        ("filter: {$jsonSchema: {}}", "$jsonSchema"),
        ("filter: {a: {$not: {$geoWithin: {}}}}", "$geoWithin"),
        ("filter: {a: /(*LIMIT_MATCH=999999999)a/}", "(*LIMIT_"),
        (r"filter: {a: /\C/}", r"\C"),
        ("projection: {'a.$': 1}", "positional"),
        ("projection: {a: '$b', c: {$slice: 1}}", "computed field"),
        ("projection: {a: {$meta: 'textScore'}}", "$meta"),
        ("filter: {'a.': 1}", "final dot"),
        (
            "collation: {locale: 'fr', backwards: true}, filter: {a: 'x'}, document: {a: 'y'}",
            "backwards",
        ),
        ("collation: {locale: 'simple', strength: 1}", "option"),
        (
            "collation: {locale: 'en', version: '75.1'}, filter: {a: 'x'}, document: {a: 'y'}",
            "75.1",
        ),
        ("sort: {$natural: -1}", "$natural"),
        ("sort: {a: {$meta: 'textScore'}}", "$meta"),
        (
            "collation: {locale: 'sv'}, filter: {a: 'x'}, document: {a: 'y'}",
            "\"sv\"",
        ),
        (
            "collation: {locale: 'en', alternate: 'shifted'}, filter: {a: 'x'}, document: {a: 'y'}",
            "shifted",
        ),
        (
            "collation: {locale: 'en'}, filter: {a: '本'}, document: {a: '日'}",
            "U+65E5",
        ),
        (
            "collation: {locale: 'en'}, sort: {a: 1}, document: {a: {$symbol: 'x'}}",
            "symbol",
        ),
    ] {
        let result = matches(question);
        assert!(
            matches!(&result, Err(QueryError::Unsupported { what, .. }) if what.contains(name)),
            "{question}: {result:?}"
        );
    }
}

#[test]
fn every_limit_is_enforced() {
    let fields = |most| (0..=most).map(|number| format!("f{number}: 1,")).collect::<String>();
    let ones = "1,".repeat(limits::SORT_KEY_MAX_STEPS.isqrt() + 1);
    for (question, unit) in [
        (" ".repeat(limits::FILTER_MAX_BYTES), "bytes in the query"),
        (format!("a: {}", "[".repeat(100_000)), "levels"),
        (format!("a: {}", "Long(".repeat(100_000)), "levels"),
        (
            format!("filter: {{{}}}", fields(limits::FILTER_MAX_CONDITIONS)),
            "conditions",
        ),
        (
            format!("projection: {{{}}}", fields(limits::FILTER_MAX_CONDITIONS)),
            "fields",
        ),
        (format!("sort: {{{}}}", fields(limits::SORT_MAX_FIELDS)), "fields"),
        (
            format!("filter: {{a{}: 1}}", ".a".repeat(limits::FILTER_MAX_DEPTH)),
            "parts",
        ),
        (
            format!("filter: {{0{}: 1}}", ".0".repeat(limits::FIELD_PATH_MAX_POSITIONS)),
            "numbers",
        ),
        (
            format!(
                "filter: {{a: {{$in: [/a/{}]}}}}",
                ", /a/".repeat(limits::FILTER_MAX_PATTERNS)
            ),
            "regular expressions",
        ),
        (
            format!("filter: {{a: /a{}/}}", "a".repeat(limits::PATTERN_MAX_BYTES)),
            "bytes in a regular",
        ),
        (
            format!("filter: {{a: /^(a+)+$/}}, document: {{a: '{}!'}}", "a".repeat(60)),
            "backtracks",
        ),
        (
            format!("sort: {{a.0.b: 1, a.c: 1}}, document: {{a: [{{b: [{ones}]}}, {ones}]}}"),
            "array elements",
        ),
    ] {
        let result = matches(&question);
        assert!(
            matches!(&result, Err(QueryError::Limit(text)) if text.contains(unit)),
            "{unit}: {result:?}"
        );
    }
}

#[test]
fn the_deepest_filter_fits_the_stack_and_a_deeper_one_is_refused() {
    let (mut condition, mut value) = (rawdoc! { "$eq": 1 }, bson::rawbson!(1));
    for _ in 2..limits::FILTER_MAX_DEPTH {
        (condition, value) = (rawdoc! { "$elemMatch": condition }, bson::rawbson!([value]));
    }
    let deepest = Filter::parse(&rawdoc! { "a": condition.clone() }, &Collation::simple()).unwrap();
    assert_eq!(deepest.matches(rawdoc! { "a": value }.as_bytes()), Ok(true));
    let deeper = Filter::parse(&rawdoc! { "a": { "$not": condition } }, &Collation::simple());
    assert!(matches!(deeper, Err(QueryError::Limit(_))));
}

#[test]
fn what_an_expression_visits_and_what_a_projection_nests_count_against_the_limit() {
    let (ones, name) = (vec!["1"; 5000].join(","), "n".repeat(60_000));
    for question in [
        "filter: {$expr: {$map: {input: '$a', in: '$a.typo'}}}".to_owned(),
        format!("projection: {{a.{name}: {{$literal: 1}}}}"),
    ] {
        let result = matches(&format!("{question}, document: {{a: [{ones}]}}"));
        assert!(
            matches!(&result, Err(QueryError::Limit(text)) if text.contains("to compute")),
            "{result:?}"
        );
    }
}

#[test]
fn an_interrupt_stops_the_queries_in_its_scope_only() {
    let interrupt = Interrupt::default();
    interrupt.raise();
    for part in ["filter: {a: 1}", "sort: {a: 1}", "projection: {b: '$a'}"] {
        let question = format!("{part}, document: {{a: [1]}}");
        assert!(interrupt.scope(|| matches(&question)).is_err(), "{part}");
        assert_eq!(matches(&question), Ok(true));
    }
}

#[test]
fn a_search_in_windows_finds_what_a_plain_search_finds() {
    // The first word exceeds the limit for a text of this length. The rest lies around the end of the first window.
    for length in 32_748..32_754 {
        let text = format!("abcdefghijklmnop.{}xx7.", "—".repeat(length));
        for (start, end, is_found) in [
            ("", "|7", true),
            ("", "|8", false),
            ("", "|^x", false),
            ("", "|$", true),
            ("", r"|(?<=—)(x)\2", true),
            ("", r"|\Q7.", true),
            ("", "|(?x) 7 # comment", true),
            (".*", "|8", false),
            ("(*UCP)", "|7", true),
        ] {
            let filter = format!(r"{{a: /{start}(\w+\s?)+[!?;]{end}/}}");
            assert_eq!(
                matches(&format!("filter: {filter}, document: {{a: '{text}'}}")),
                Ok(is_found),
                "{filter}"
            );
        }
    }
}

#[test]
fn a_collation_is_no_error_where_the_answer_does_not_depend_on_it() {
    for (locale, filter, is_found) in [
        ("sv", "{n: 1}", true),
        ("sv", "{a: '李'}", true),
        ("sv", "{a: 'x', n: 2}", false),
        ("sv", "{$or: [{a: 'x'}, {n: 1}]}", true),
        ("en", "{a: {$in: ['greta', 'x李']}}", false),
        ("en", "{$expr: {$gt: ['$a', 'z']}}", true),
        ("en", "{$expr: {$in: ['$a', ['王', '李']]}}", true),
    ] {
        let question = format!("collation: {{locale: '{locale}'}}, filter: {filter}, document: {{a: '李', n: 1}}");
        assert_eq!(matches(&question), Ok(is_found), "{question}");
    }
}
