//! Data for measurements: the database of a small company, generated from a seed, about 3 GB at scale 1.
//!
//! The same seed and scale give the same documents on every machine. Text consists of English terms, so that it
//! compresses like real text; the pictures do not compress.

use anyhow::Result;
use bson::oid::ObjectId;
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, DateTime, RawDocumentBuf, doc};
use mongodb::Client;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::task::JoinSet;

/// The database with the generated data.
pub const DATABASE: &str = "company";
/// Bytes in one insert.
const BATCH_BYTES: usize = 4 << 20;
/// Number of concurrent inserts into a collection.
const IN_FLIGHT: usize = 3;

/// What to generate.
#[derive(Clone, Copy, Debug)]
pub struct CorpusSpec {
    /// The seed for all documents.
    pub seed: u64,
    /// The size; 1.0 is about 3 GB.
    pub scale: f64,
}

/// What the data are like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Six collections of very different documents.
    Company,
    /// Orders under ascending ids, 1.6 GB at scale 1.
    OneLarge,
    /// The same from two loaders that take turns with batches of ids, and of which one falls behind.
    TwoLoaders,
    /// The same under random UUIDs.
    RandomIds,
    /// Texts and pictures of 12 MB each, 1 GB at scale 1.
    HugeDocuments,
    /// 100 customers in each of 10 000 collections at scale 1.
    SmallCollections,
}

/// What was generated.
#[derive(Clone, Copy, Debug, Default)]
pub struct Made {
    /// Number of collections.
    pub collections: u64,
    /// Number of documents.
    pub documents: u64,
    /// Bytes of BSON.
    pub bytes: u64,
}

/// One kind of document: the collection, how many at scale 1, how one is generated, and the indexes.
pub struct Kind {
    collection: &'static str,
    count: u64,
    /// Generates the document of a number.
    pub make: fn(u64, &mut SmallRng) -> bson::Document,
    /// The fields that have an index each.
    pub indexes: &'static [&'static str],
}

const KINDS: [Kind; 6] = [
    Kind {
        collection: "customers",
        count: 700_000,
        make: customer,
        indexes: &["email", "address.city"],
    },
    Kind {
        collection: "orders",
        count: 1_900_000,
        make: order,
        indexes: &["customer", "placed"],
    },
    Kind {
        collection: "events",
        count: 7_500_000,
        make: event,
        indexes: &["at"],
    },
    Kind {
        collection: "articles",
        count: 110_000,
        make: article,
        indexes: &["tags"],
    },
    Kind {
        collection: "pictures",
        count: 5_500,
        make: picture,
        indexes: &[],
    },
    Kind {
        collection: "settings",
        count: 200,
        make: setting,
        indexes: &[],
    },
];

/// The name of each collection, and the number and kind of its documents.
pub fn collections(scale: f64, shape: Shape) -> Vec<(String, u64, Kind)> {
    let scaled = |count: u64| ((count as f64 * scale) as u64).max(1);
    let whole = |kind: Kind| (kind.collection.to_owned(), scaled(kind.count), kind);
    let plain = |collection, count, make| Kind {
        collection,
        count,
        make,
        indexes: &[],
    };
    match shape {
        Shape::Company => KINDS.map(whole).into(),
        Shape::OneLarge | Shape::TwoLoaders => vec![whole(plain("orders", 3_800_000, order))],
        Shape::RandomIds => vec![whole(plain("orders", 3_800_000, order_under_uuid))],
        Shape::HugeDocuments => [plain("books", 40, book), plain("posters", 40, poster)]
            .map(whole)
            .into(),
        Shape::SmallCollections => (0..scaled(10_000))
            .map(|n| (format!("tenant{n}"), 100, plain("", 0, customer)))
            .collect(),
    }
}

/// Inserts the data of [`Shape::Company`] into the database [`DATABASE`] of the server at `uri`.
pub async fn fill(uri: &str, spec: CorpusSpec) -> Result<Made> {
    let client = Client::with_uri_str(uri).await?;
    let mut made = Made::default();
    for (number, (name, count, kind)) in (0..).zip(collections(spec.scale, Shape::Company)) {
        // Each collection has its own random numbers, so that a change to one does not affect the others.
        let rng = SmallRng::seed_from_u64(spec.seed.wrapping_add(number));
        made.bytes += fill_one(&client, &name, &kind, count, rng).await?;
        made.documents += count;
        made.collections += 1;
    }
    Ok(made)
}

async fn fill_one(client: &Client, name: &str, kind: &Kind, count: u64, mut rng: SmallRng) -> Result<u64> {
    let database = client.database(DATABASE);
    let collection = database.collection::<RawDocumentBuf>(name);
    let mut inserts = JoinSet::new();
    let mut total = 0;
    let mut batch: Vec<RawDocumentBuf> = Vec::new();
    let mut bytes = 0;
    for number in 0..count {
        let document = RawDocumentBuf::try_from(&(kind.make)(number, &mut rng))?;
        bytes += document.as_bytes().len();
        batch.push(document);
        if bytes >= BATCH_BYTES || number + 1 == count {
            total += bytes as u64;
            bytes = 0;
            while inserts.len() >= IN_FLIGHT {
                finish(inserts.join_next().await)?;
            }
            let (collection, batch) = (collection.clone(), std::mem::take(&mut batch));
            inserts.spawn(async move { collection.insert_many(batch).ordered(false).await });
        }
    }
    while !inserts.is_empty() {
        finish(inserts.join_next().await)?;
    }
    for field in kind.indexes {
        let index = doc! { "key": { *field: 1 }, "name": format!("{field}_1") };
        database
            .run_command(doc! { "createIndexes": name, "indexes": [index] })
            .await?;
    }
    Ok(total)
}

type Insert = Result<mongodb::error::Result<mongodb::results::InsertManyResult>, tokio::task::JoinError>;

fn finish(insert: Option<Insert>) -> Result<()> {
    insert.transpose()?.transpose()?;
    Ok(())
}

const STATES: [&str; 4] = ["open", "paid", "sent", "returned"];

const VOCABULARY: [&str; 32] = [
    "river", "spring", "stone", "mill", "bridge", "water", "valley", "meadow", "harbour", "copper", "silver", "letter",
    "window", "garden", "winter", "summer", "market", "basket", "leather", "candle", "orange", "violet", "north",
    "south", "under", "over", "quick", "silent", "bright", "narrow", "the", "and",
];

fn term(rng: &mut SmallRng) -> &'static str {
    VOCABULARY[rng.random_range(0..VOCABULARY.len())]
}

fn text(rng: &mut SmallRng, count: usize) -> String {
    let mut text = String::with_capacity(count * 8);
    for _ in 0..count {
        text.push_str(term(rng));
        text.push(' ');
    }
    text
}

fn moment(rng: &mut SmallRng) -> DateTime {
    DateTime::from_millis(rng.random_range(1_700_000_000_000..1_790_000_000_000))
}

/// The ObjectId of the document of a number.
pub fn object_id(number: u64, rng: &mut SmallRng) -> ObjectId {
    // Like an ObjectId of a server: an ascending time, followed by random bytes.
    let mut bytes = [0; 12];
    bytes[..4].copy_from_slice(&(1_700_000_000 + (number / 50) as u32).to_be_bytes());
    rng.fill_bytes(&mut bytes[4..]);
    ObjectId::from_bytes(bytes)
}

/// The customer of a number, which is also the `_id`.
pub fn customer(number: u64, rng: &mut SmallRng) -> bson::Document {
    doc! {
        "_id": number as i64,
        "name": { "first": term(rng), "last": term(rng) },
        "email": format!("{}.{number}@example.com", term(rng)),
        "address": { "street": format!("{} {}", term(rng), rng.random_range(1..200)), "city": term(rng), "zip": rng.random_range(10_000..99_999) },
        "since": moment(rng),
        "balance": rng.random_range(-1000.0..50_000.0),
        "newsletter": rng.random_bool(0.4),
        "notes": text(rng, 12),
    }
}

fn order(number: u64, rng: &mut SmallRng) -> bson::Document {
    let lines: Vec<Bson> = (0..rng.random_range(1..9))
        .map(|_| {
            doc! { "article": rng.random_range(0..60_000), "name": term(rng), "count": rng.random_range(1..5), "price": rng.random_range(1.0..500.0) }
                .into()
        })
        .collect();
    doc! {
        "_id": object_id(number, rng),
        "customer": rng.random_range(0..400_000_i64),
        "placed": moment(rng),
        "state": STATES[rng.random_range(0..STATES.len())],
        "lines": lines,
        "remark": if rng.random_bool(0.2) { Bson::String(text(rng, 20)) } else { Bson::Null },
    }
}

fn order_under_uuid(number: u64, rng: &mut SmallRng) -> bson::Document {
    let mut order = order(number, rng);
    order.insert("_id", bson::Uuid::from_bytes(rng.random()));
    order
}

fn book(number: u64, rng: &mut SmallRng) -> bson::Document {
    doc! { "_id": object_id(number, rng), "text": text(rng, 1_850_000) }
}

fn poster(number: u64, rng: &mut SmallRng) -> bson::Document {
    doc! { "_id": object_id(number, rng), "pixels": pixels(12_000_000, rng) }
}

fn pixels(count: usize, rng: &mut SmallRng) -> Binary {
    let mut bytes = vec![0; count];
    rng.fill_bytes(&mut bytes);
    Binary {
        subtype: BinarySubtype::Generic,
        bytes,
    }
}

fn event(number: u64, rng: &mut SmallRng) -> bson::Document {
    doc! {
        "_id": object_id(number, rng),
        "at": moment(rng),
        "kind": term(rng),
        "user": rng.random_range(0..400_000),
        "ms": rng.random_range(0.0..900.0),
        "path": format!("/{}/{}", term(rng), term(rng)),
    }
}

fn article(number: u64, rng: &mut SmallRng) -> bson::Document {
    let tags: Vec<Bson> = (0..rng.random_range(0..6)).map(|_| term(rng).into()).collect();
    let length = rng.random_range(100..1600);
    doc! { "_id": number as i32, "title": text(rng, 6), "tags": tags, "text": text(rng, length) }
}

fn picture(number: u64, rng: &mut SmallRng) -> bson::Document {
    let pixels = pixels(rng.random_range(20_000..300_000), rng);
    doc! { "_id": format!("{}/{number:06}.jpg", term(rng)), "article": rng.random_range(0..60_000), "pixels": pixels }
}

fn setting(number: u64, rng: &mut SmallRng) -> bson::Document {
    doc! { "_id": format!("{}.{number}", term(rng)), "value": text(rng, 5), "deep": { "a": { "b": { "c": [1, 2, { "d": number as i64 }] } } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_corpus_is_about_three_gigabytes_at_scale_one() {
        let total: f64 = KINDS
            .iter()
            .map(|kind| {
                let mut rng = SmallRng::seed_from_u64(1);
                let sample = 50.min(kind.count);
                let bytes: usize = (0..sample)
                    .map(|n| (kind.make)(n, &mut rng).to_vec().unwrap().len())
                    .sum();
                bytes as f64 / sample as f64 * kind.count as f64
            })
            .sum();
        assert!((2.5e9..3.5e9).contains(&total), "{total}");
    }
}
