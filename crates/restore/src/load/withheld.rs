//! Replaces the error messages of a target in a restore with rules, since a server quotes keys and even whole documents. Pure.

use bson::{Bson, Document};
use mongodb::error::{Error, ErrorKind};

use super::documents::UNDECODABLE_KEY;

/// What is said in place of a message.
pub(crate) const WITHHELD: &str = "the message may quote documents, so rules withhold it";

/// The code of an error, if the server has sent it.
pub(super) fn message(error: &Error) -> Option<String> {
    match &*error.kind {
        ErrorKind::Command(error) => Some(format!("error {} ({}); {WITHHELD}", error.code, error.code_name)),
        _ => None,
    }
}

/// Replaces the messages about single documents in a reply.
pub(super) fn replace_messages(reply: &mut Document) {
    let errors = reply.get_array_mut("writeErrors").into_iter().flatten();
    for error in errors.filter_map(Bson::as_document_mut) {
        let message = if error
            .get_str("errmsg")
            .is_ok_and(|text| text.starts_with(UNDECODABLE_KEY))
        {
            UNDECODABLE_KEY.to_owned()
        } else {
            format!("error {}; {WITHHELD}", error.get_i32("code").unwrap_or_default())
        };
        error.insert("errmsg", message);
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;
    use crate::load::documents::duplicates;

    #[test]
    fn a_resumed_load_still_knows_its_own_documents() {
        let mut reply = doc! { "writeErrors": [
            { "code": 11000, "errmsg": "E11000 duplicate key error dup key: { _id: \"ann\" }" },
            { "code": 50810, "errmsg": "KeyString format error: ann" },
        ] };
        replace_messages(&mut reply);

        assert!(!reply.to_string().contains("ann"), "{reply}");
        assert_eq!(duplicates(&reply, true), Ok(2));
        assert_eq!(duplicates(&reply, false), Err(format!("error 11000; {WITHHELD}")));
    }
}
