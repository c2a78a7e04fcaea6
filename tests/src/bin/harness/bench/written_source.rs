//! A genuine server on a data directory that was written for it, which takes a tenth of the time of inserts.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use bson::{RawBsonRef, RawDocumentBuf, rawdoc};
use bytes::Bytes;
use headwater_dbpath::stream::{self, Batcher, Directory};
use headwater_dbpath::{Claim, Definition, Options, Watch};
use headwater_tests::corpus::{self, Kind, Shape};
use headwater_tests::{ReplicaSet, ReplicaSetSpec, TestEnvironment};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::CACHE_MIB;
use super::report::title;

/// So many documents of a collection are generated, and then repeated under new ids. No compressor looks that far back.
const DISTINCT_BYTES: usize = 32 << 20;

/// The variable that names the data directory of a stopped standalone server, with the user's data in the database `company`.
pub const OWN_DATA: &str = "HEADWATER_BENCH_DBPATH";

/// Starts a replica set with the generated data.
pub async fn start(env: &TestEnvironment, shape: Shape, scale: f64) -> Result<ReplicaSet> {
    start_on(env, CACHE_MIB, |data| write(data, shape, scale)).await
}

/// Starts a replica set on a copy of [`OWN_DATA`].
pub async fn start_own(env: &TestEnvironment, cache_mib: u32) -> Result<ReplicaSet> {
    let named = std::env::var_os(OWN_DATA).with_context(|| format!("name a data directory in {OWN_DATA}"))?;
    let of = Path::new(&named);
    println!("\n| {} | |\n|---|---|", of.display());
    let copy = |data: &Path| {
        let status = Command::new("cp").arg("-r").args([of, data]).status()?;
        ensure!(status.success(), "{} cannot be copied", of.display());
        Ok(())
    };
    start_on(env, cache_mib, copy).await
}

async fn start_on(env: &TestEnvironment, cache_mib: u32, make: impl FnOnce(&Path) -> Result<()>) -> Result<ReplicaSet> {
    let folder = env.new_folder("source")?;
    std::fs::create_dir_all(folder.join("member-0"))?;
    let data = folder.join("member-0/data");
    tokio::task::block_in_place(|| make(&data))?;
    ReplicaSet::start(ReplicaSetSpec::single().not_replayable().cache_mib(cache_mib), &folder).await
}

fn write(data: &Path, shape: Shape, scale: f64) -> Result<()> {
    let release = xtask::mongod::default_release();
    let version = rawdoc! { "_id": "featureCompatibilityVersion", "version": release.as_str() };
    let begin = stream::directory(&Directory {
        compatibility: release,
        at: (1, 1),
        seed: None,
        term: 0,
        search_indexes: None,
    })?;
    let own = frames(
        &Definition::generated("admin", "system.version", &[]),
        std::iter::once(version.into_bytes()),
    );
    let collections = corpus::collections(scale, shape);
    let (count, total) = (collections.len() as u64, collections.iter().map(|one| one.1).sum());
    let (mut bytes, mut failure) = (0, Ok(()));
    let generated = (1..).zip(collections).map_while(|(seed, (name, count, kind))| {
        let mut definition = Definition::generated(corpus::DATABASE, &name, &[]);
        let index = |field: &&str| {
            RawDocumentBuf::try_from(&bson::doc! { "v": 2, "key": { *field: 1 }, "name": format!("{field}_1") })
        };
        definition.indexes.extend(kind.indexes.iter().flat_map(index));
        let documents = documents(&kind, numbers(shape, count), seed).map_err(|error| failure = Err(error));
        Some(frames(&definition, documents.ok()?))
    });
    let generated = generated.flatten().inspect(|frame| bytes += frame.len() as u64);
    let claims = [(String::new(), Claim::take(data, headwater_dbpath::Unfinished::Reject)?)].into();
    let options = Options::default();
    headwater_dbpath::write(
        stream::Reader::new(
            &mut std::iter::once(begin)
                .chain(own)
                .chain(generated)
                .chain([stream::end()]),
        ),
        &claims,
        options,
        &Watch::default(),
    )?;
    claims
        .into_values()
        .try_for_each(|claim| claim.commit(options.subdirectories))?;
    title(&format!("{shape:?}"), count, total, bytes);
    failure
}

fn frames<D: Iterator<Item = Vec<u8>>>(
    definition: &Definition,
    mut documents: D,
) -> impl Iterator<Item = Bytes> + use<D> {
    let mut batcher = Batcher::default();
    let batches = std::iter::from_fn(move || documents.find_map(|one| batcher.push(&one)).or_else(|| batcher.take()));
    std::iter::once(stream::collection(definition)).chain(batches)
}

/// The numbers of the documents, in the order in which they were inserted.
fn numbers(shape: Shape, count: u64) -> Vec<u64> {
    let mut all = Vec::from_iter(0..count);
    if shape == Shape::TwoLoaders {
        // Batches have 1000 documents, and every second one takes a tenth longer.
        all.sort_by_key(|number| number / 1000 * (10 + number / 1000 % 2));
    }
    all
}

fn documents(kind: &Kind, numbers: Vec<u64>, seed: u64) -> Result<impl Iterator<Item = Vec<u8>> + use<>> {
    let (mut random, mut distinct, mut bytes) = (SmallRng::seed_from_u64(seed), Vec::new(), 0);
    while bytes < DISTINCT_BYTES && distinct.len() < numbers.len() {
        let document = RawDocumentBuf::try_from(&(kind.make)(distinct.len() as u64, &mut random))?;
        bytes += document.as_bytes().len();
        distinct.push(document);
    }
    Ok(numbers
        .into_iter()
        .map(move |number| renumbered(&distinct[number as usize % distinct.len()], number, &mut random)))
}

/// The document with an `_id` of the same type and length for another number. The `_id` is its first field.
fn renumbered(document: &RawDocumentBuf, number: u64, random: &mut SmallRng) -> Vec<u8> {
    let id = match document.get("_id") {
        Ok(Some(RawBsonRef::ObjectId(_))) => corpus::object_id(number, random).bytes().to_vec(),
        Ok(Some(RawBsonRef::Binary(_))) => [&[16, 0, 0, 0, 4][..], &random.random::<[u8; 16]>()].concat(),
        Ok(Some(RawBsonRef::String(old))) => {
            let text = format!("{number:0width$}", width = old.len());
            [&(old.len() as u32 + 1).to_le_bytes(), text.as_bytes()].concat()
        }
        _ => (number as u32).to_le_bytes().to_vec(),
    };
    let mut bytes = document.as_bytes().to_vec();
    bytes[4 + b"\x07_id\0".len()..][..id.len()].copy_from_slice(&id);
    bytes
}
