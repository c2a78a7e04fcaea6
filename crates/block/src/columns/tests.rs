use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use bytes::{BufMut, Bytes};
use headwater_oplog::validate;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const MOST: usize = 1 << 20;

fn encoded(documents: &[Vec<u8>]) -> Option<Bytes> {
    let start = |end: &mut usize, document: &Vec<u8>| Some(std::mem::replace(end, *end + document.len()));
    let (mut out, starts) = (Vec::new(), documents.iter().scan(0, start).collect::<Vec<_>>());
    Encoder::default()
        .encode(&mut out, &documents.concat(), &starts)
        .map(|()| out.into())
}

fn decoded(encoded: &Bytes, most: usize) -> Option<Vec<Vec<u8>>> {
    let streams = decompress(encoded, most)?;
    let mut scratch = Scratch::default();
    // The second decoder finds what the first has left there.
    let documents = Decoder::new(&streams, &mut scratch)?.documents;
    let mut decoder = Decoder::new(&streams, &mut scratch)?;
    let mut out = vec![0xAA; most + Decoder::SLACK];
    let document = |_| {
        let len = decoder.document(&mut out)?;
        assert_eq!(validate::document(&out[..len]), Ok(()));
        Some(out[..len].to_vec())
    };
    (0..documents).map(document).collect()
}

/// The streams of an encoding, decompressed.
fn streams(encoded: &Bytes) -> [Vec<u8>; 3] {
    let streams = decompress(encoded, MOST).unwrap();
    [streams.regular, streams.random, streams.text].map(Vec::from)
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
        times in 1usize..4,
        damage in vec((0usize..3, any::<usize>(), prop_oneof![0u8..20, any::<u8>()]), 100),
    ) {
        // Repeated, so that there are dictionaries.
        let intact = streams(&encoded(&vec![documents; times].concat()).unwrap());
        for (stream, at, byte) in damage.into_iter().filter(|(stream, ..)| !intact[*stream].is_empty()) {
            let mut streams = intact.clone();
            streams[stream][at % intact[stream].len()] = byte;
            decoded(&joined(&streams), 2000);
        }
    }
}

#[test]
fn the_format_stays_readable() {
    let regular: [&[u8]; 6] = [
        b"\x02\0\0\0\x0b\0\0\0\x01\x02\x03\x03\0\x04\0\x01\x04\x05\0\x05",
        // Two random planes, one of differences, a constant one, and four plain ones.
        b"\x05\x12_id\0\x02\0\0\0\x03\x03\x02\0\x01\x01\x01\x01\x05\x01\x09\x01\x02\0\0\0\0\0\0",
        b"\x03\x04a\0",
        b"\x01\x02\0\x05\0\0\0",
        b"\x03\x02d\0\x02\x02\0\0\0\x01\0",
        b"\x03\x05b\0\x03\0\0\0",
    ];
    let (random, text) = (b"\x11\x22\x33\x44\x02\x80\xff", b"\x01x\x02yz\x02no\x03yes");
    let binary = Binary {
        subtype: BinarySubtype::UserDefined(0x80),
        bytes: vec![0xff],
    };
    let expected = [
        doc! { "_id": 0x0001_0905_2211_i64, "a": ["x", "yz"], "d": "yes" },
        doc! { "_id": 0x0002_0906_4433_i64, "d": "no", "b": binary },
    ];
    assert_eq!(
        decoded(&joined(&[regular.concat(), random.to_vec(), text.to_vec()]), MOST).unwrap(),
        expected.map(|document| document.to_vec().unwrap())
    );
}

#[test]
fn counters_and_few_strings_take_next_to_no_space_and_many_strings_come_back_too() {
    let stored = |make: &dyn Fn(i64) -> Bson| {
        let documents: Vec<_> = (0..2000).map(|n| doc! { "a": make(n) }.to_vec().unwrap()).collect();
        let encoded = encoded(&documents).unwrap();
        assert_eq!(decoded(&encoded, MOST), Some(documents));
        (encoded.len(), streams(&encoded)[2].len())
    };
    assert!(stored(&|n| (1_700_000_000_000 + n).into()).0 < 200);
    // A dictionary has at most 255 strings of at most 15 bytes.
    for (strings, len, in_text) in [(3, 15, 3), (255, 4, 255), (256, 4, 2000), (3, 16, 2000)] {
        let text = stored(&|n| format!("{:0len$}", n / 4 % strings).into()).1;
        assert_eq!(text, in_text * (1 + len), "{strings} strings of {len} bytes");
    }
}

#[test]
fn fields_cannot_claim_more_values_than_there_are_tags() {
    let claiming = |values: u32| {
        let regular = [&b"\x01\0\0\0\x02\0\0\0\x01\0\x01\x03\x0aa\0"[..], &values.to_le_bytes()].concat();
        decoded(&joined(&[regular, Vec::new(), Vec::new()]), MOST).is_some()
    };
    assert_eq!([0, 1, 3, u32::MAX].map(claiming), [false, true, false, false]);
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
