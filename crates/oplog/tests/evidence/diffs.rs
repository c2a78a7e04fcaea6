//! Updates with the results of real servers.

use headwater_oplog::diff::{NameOrder, v1, v2};
use serde_json::Value;

use crate::vectors::{base64, extended, json_of, list, text};

#[test]
fn random_deltas_are_applied_byte_for_byte() {
    let file = json_of("diff-v2-fuzz.json");
    assert_eq!(list(&file["vectors"]).len(), 200);
    for (at, vector) in list(&file["vectors"]).iter().enumerate() {
        let diff = base64(&vector["diff"]);
        assert_eq!(v2::check(&diff), Ok(()));
        assert_eq!(
            v2::apply(&base64(&vector["pre"]), &diff).unwrap(),
            base64(&vector["post"]),
            "{at}"
        );
    }
}

#[test]
fn random_modifiers_are_applied_byte_for_byte() {
    let file = json_of("diff-v1-fuzz.json");
    assert_eq!(list(&file["vectors"]).len(), 200);
    let mut shown = 0;
    for (at, vector) in list(&file["vectors"]).iter().enumerate() {
        let body = base64(&vector["o"]);
        // The captures come from 4.4 servers.
        let order = v1::detect_name_order(&body).unwrap();
        assert_ne!(order, Some(NameOrder::Numeric), "{at}");
        shown += usize::from(order.is_some());
        assert_eq!(v1::check(&body, NameOrder::Bytewise), Ok(()));
        let after = v1::apply(&base64(&vector["pre"]), &body, NameOrder::Bytewise).unwrap();
        assert_eq!(after, base64(&vector["post"]), "{at}");
    }
    println!("{shown} show their order");
}

fn hand_made(file: &str, apply: impl Fn(&[u8], &Value) -> Option<Vec<u8>>) -> usize {
    let file = json_of(file);
    for vector in list(&file["vectors"]) {
        let after = apply(&extended(&vector["pre"]), vector);
        let case = text(&vector["case"]);
        match vector.get("post") {
            Some(post) if !case.contains("not loggable") => {
                assert_eq!(after.as_deref(), Some(&*extended(post)), "{case}")
            }
            // Only users write these; the entry does not contain the result.
            Some(_) => assert_eq!(after, None, "{case}"),
            // The server refuses this from a user. If a server wrote it, it would mean: no change.
            None if case == "empty $set" => assert!(after.is_some()),
            None => assert_eq!(after, None, "{case}"),
        }
    }
    list(&file["vectors"]).len()
}

#[test]
fn hand_made_deltas_are_applied_or_refused_as_the_server_does() {
    let count = hand_made("diff-v2-hand.json", |pre, vector| {
        v2::apply(pre, &extended(&vector["diff"])).ok()
    });
    assert_eq!(count, 46);
}

#[test]
fn hand_made_modifiers_are_applied_or_refused_as_the_server_does() {
    let count = hand_made("diff-v1-hand.json", |pre, vector| {
        v1::apply(pre, &extended(&vector["o"]), NameOrder::Bytewise).ok()
    });
    assert_eq!(count, 22);
}

#[test]
fn only_the_order_of_digit_names_differs_between_versions() {
    let pre = extended(&serde_json::json!({"_id": 1}));
    let body = extended(&serde_json::json!({"$v": 1, "$set": {"10": 1, "2": 2}}));
    let ten_first = extended(&serde_json::json!({"_id": 1, "10": 1, "2": 2}));
    let two_first = extended(&serde_json::json!({"_id": 1, "2": 2, "10": 1}));
    assert_eq!(v1::apply(&pre, &body, NameOrder::Bytewise).unwrap(), ten_first);
    assert_eq!(v1::apply(&pre, &body, NameOrder::Numeric).unwrap(), two_first);
}

#[test]
fn a_binary_delta_replaces_the_end_of_binary_values_and_leaves_others_alone() {
    let data = |base64: &str| serde_json::json!({"$binary": {"base64": base64, "subType": "07"}});
    let pre = extended(&serde_json::json!({"_id": 1, "d": data("AQIDBA=="), "x": 1}));
    let diff =
        extended(&serde_json::json!({"b": {"d": {"o": 2, "d": data("CQkJ")}, "x": {"o": 0, "d": data("CQ==")}}}));
    let post = extended(&serde_json::json!({"_id": 1, "d": data("AQIJCQk="), "x": 1}));
    assert_eq!(v2::apply(&pre, &diff).unwrap(), post);
}

/// As `document_diff_applier.cpp` of 8.0 does it. Each delta is applied twice, since an initial sync may have read the
/// column after it.
#[test]
fn a_binary_delta_leaves_a_column_that_is_too_short_and_is_harmless_when_repeated() {
    let data = |text: &str| serde_json::json!({"$binary": {"base64": text, "subType": "07"}});
    let (abc, abcdef, abdef, ax, def, x) = ("YWJj", "YWJjZGVm", "YWJkZWY=", "YXg=", "ZGVm", "eA==");
    for (old, offset, more, new) in [
        (abc, 3, def, abcdef),
        (abc, 2, def, abdef),
        (abcdef, 1, x, ax),
        (ax, 3, def, ax),
    ] {
        let diff = extended(&serde_json::json!({"b": {"x": {"o": offset, "d": data(more)}}}));
        let of = |column: &str| extended(&serde_json::json!({"_id": 1, "x": data(column)}));
        let once = v2::apply(&of(old), &diff).unwrap();
        assert_eq!(once, of(new), "{old} {offset} {more}");
        assert_eq!(
            v2::apply(&once, &diff).unwrap(),
            once,
            "{old} {offset} {more}, repeated"
        );
    }
    let without = extended(&serde_json::json!({"_id": 1}));
    let diff = extended(&serde_json::json!({"b": {"x": {"o": 0, "d": data(x)}}}));
    assert_eq!(v2::apply(&without, &diff).unwrap(), without);
}

#[test]
fn an_operator_without_a_definite_outcome_is_refused() {
    let body = extended(&serde_json::json!({"$inc": {"a": 1}}));
    assert_eq!(
        v1::check(&body, NameOrder::Numeric),
        Err(headwater_oplog::diff::DiffError::NotReplayable)
    );
}

#[test]
fn no_array_grows_beyond_what_memory_bears() {
    let pre = extended(&serde_json::json!({"_id": 1, "a": []}));
    let long = extended(&serde_json::json!({"sa": {"a": true, "l": 2147483647}}));
    assert!(v2::apply(&pre, &long).is_err());
    let far = extended(&serde_json::json!({"sa": {"a": true, "u99999999999999999999999": 1}}));
    assert!(v2::apply(&pre, &far).is_err());
    let far = extended(&serde_json::json!({"$set": {"a.99999999999999999999999": 1}}));
    assert!(v1::apply(&pre, &far, NameOrder::Bytewise).is_err());
}
