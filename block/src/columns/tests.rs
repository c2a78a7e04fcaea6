use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use bytes::{BufMut, Bytes};
use headwater_oplog::validate;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::section;

const MOST: usize = 1 << 20;

fn encoded(documents: &[Vec<u8>]) -> Option<Bytes> {
    let mut out = Vec::new();
    encode(&mut out, documents.iter().map(Vec::as_slice)).map(|()| out.into())
}

fn decoded(encoded: &Bytes, most: usize) -> Option<Vec<Vec<u8>>> {
    let mut documents = Vec::new();
    decode(encoded, most, |document| {
        assert_eq!(validate::document(document), Ok(()));
        documents.push(document.to_vec());
        Some(())
    })?;
    Some(documents)
}

/// The streams of an encoding, decompressed.
fn streams(encoded: &Bytes) -> [Vec<u8>; 3] {
    let mut rest = &encoded[MAGIC.len()..];
    [(); 3].map(|()| {
        section::decompress(&encoded.slice_ref(section::take_counted(&mut rest).unwrap()))
            .unwrap()
            .to_vec()
    })
}

fn joined(streams: &[Vec<u8>]) -> Bytes {
    let mut out = MAGIC.to_vec();
    for stream in streams {
        out.put_u32_le(4 + stream.len() as u32);
        out.put_u32_le(stream.len() as u32);
        out.put_slice(stream);
    }
    out.into()
}

fn document(value: impl Strategy<Value = Bson>) -> impl Strategy<Value = Document> {
    vec(("(a name of more than 16 bytes)?[ab]?", value), 0..4).prop_map(Document::from_iter)
}

fn documents() -> impl Strategy<Value = Vec<Vec<u8>>> {
    let binary = |(bytes, subtype): (Vec<u8>, u8)| {
        Binary {
            subtype: BinarySubtype::from(subtype),
            bytes,
        }
        .into()
    };
    let scalar = prop_oneof![
        Just(Bson::Null),
        Just(Bson::MaxKey),
        any::<bool>().prop_map(Bson::from),
        any::<i32>().prop_map(Bson::from),
        any::<f64>().prop_map(Bson::from),
        any::<[u8; 12]>().prop_map(|id| bson::oid::ObjectId::from_bytes(id).into()),
        any::<[u8; 16]>().prop_map(|number| bson::Decimal128::from_bytes(number).into()),
        "[x\0é]{0,40}|y{253,257}".prop_map(Bson::from),
        (prop_oneof![vec(any::<u8>(), 15..18), vec(any::<u8>(), 0..300)], 3u8..5).prop_map(binary),
        vec(any::<i32>(), 0..120).prop_map(Bson::from),
    ];
    let value = scalar.prop_recursive(2, 8, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Bson::Array),
            document(inner).prop_map(Bson::Document)
        ]
    });
    vec(document(value).prop_map(|document| document.to_vec().unwrap()), 1..6)
}

proptest! {
    #[test]
    fn documents_come_back_byte_for_byte(documents in documents(), times in 1usize..30) {
        let documents = vec![documents; times].concat();
        let most = documents.iter().map(Vec::len).sum();
        prop_assert_eq!(decoded(&encoded(&documents).unwrap(), most), Some(documents));
    }

    #[test]
    fn damaged_documents_come_back_as_they_are_or_not_at_all(mut documents in documents(), at: usize, byte: u8) {
        let at = 4 + at % (documents[0].len() - 4);
        documents[0][at] = byte;
        let back = encoded(&documents).and_then(|encoded| decoded(&encoded, MOST));
        prop_assert!(back.is_none_or(|back| back == documents));
    }

    /// A daemon does not validate documents that come as columns.
    #[test]
    fn damaged_columns_decode_to_valid_documents_or_to_nothing(
        documents in documents(),
        damage in vec((0usize..3, any::<usize>(), prop_oneof![0u8..20, any::<u8>()]), 100),
    ) {
        let intact = streams(&encoded(&documents).unwrap());
        for (stream, at, byte) in damage.into_iter().filter(|(stream, ..)| !intact[*stream].is_empty()) {
            let mut streams = intact.clone();
            streams[stream][at % intact[stream].len()] = byte;
            let back = decoded(&joined(&streams), 2000).unwrap_or_default();
            prop_assert!(back.iter().all(|document| document.len() <= 2000));
        }
    }
}

#[test]
fn the_format_stays_readable() {
    let regular: [&[u8]; 5] = [
        b"\x01\0\0\0\x06\0\0\0\x01\x02\x03\x03\0\0",
        b"\x03",
        b"\x05\x10_id\0\x04\0\0\0\x01\0\x01\0\0",
        b"\x03\x04a\0\0\0\0\0\0\0",
        b"\x01\x02\x05\0\0\0\0\0",
    ];
    let stored = joined(&[regular.concat(), vec![7], b"\x01x\x02yz".to_vec()]);
    assert_eq!(
        decoded(&stored, MOST).unwrap(),
        [doc! { "_id": 263, "a": ["x", "yz"] }.to_vec().unwrap()]
    );
}

#[test]
fn what_columns_cannot_hold_is_declined() {
    let wide = |fields: i32| (0..fields).map(|n| (n.to_string(), Bson::Null)).collect::<Document>();
    let deep = |levels: usize| (0..levels).fold(doc! {}, |inner, _| doc! { "a": inner });
    let long = |bytes: usize| doc! { "n".repeat(bytes): 1 };
    for (most, more) in [(wide(255), wide(256)), (deep(32), deep(33)), (long(253), long(254))] {
        let most = vec![most.to_vec().unwrap()];
        assert_eq!(decoded(&encoded(&most).unwrap(), most[0].len()), Some(most));
        assert_eq!(encoded(&[more.to_vec().unwrap()]), None);
    }
    let mut misnumbered = doc! { "a": { "1": 1 } }.to_vec().unwrap();
    misnumbered[4] = headwater_oplog::raw::kind::ARRAY;
    assert_eq!(encoded(&[misnumbered]), None);
}
