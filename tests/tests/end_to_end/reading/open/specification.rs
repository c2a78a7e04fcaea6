//! The read cases of the CRUD specification for drivers that have an expected result. Each file gets a database of its own.

use super::*;

fn documents<'a>(parent: &'a Document, name: &str) -> impl Iterator<Item = &'a Document> + use<'a> {
    parent
        .get_array(name)
        .into_iter()
        .flatten()
        .filter_map(Bson::as_document)
}

/// Whether a file or a case is for the version of the oracle.
fn applies(part: &Document) -> bool {
    let version = |text: &str| {
        text.split('.')
            .map(|part| part.parse().unwrap_or(0))
            .collect::<Vec<u32>>()
    };
    let is_met = |requirement: &Document| {
        let bound = |name, default| version(requirement.get_str(name).unwrap_or(default));
        (bound("minServerVersion", "0")..=bound("maxServerVersion", "99")).contains(&version(ORACLE))
    };
    !part.contains_key("runOnRequirements") || documents(part, "runOnRequirements").any(is_met)
}

/// As in the specification, a result may have more fields than are expected.
fn matches(wanted: &Bson, found: &Bson) -> bool {
    match (wanted, found) {
        (Bson::Document(wanted), Bson::Double(_)) => *wanted == doc! { "$$type": "double" },
        (Bson::Document(wanted), Bson::Document(found)) => wanted
            .iter()
            .all(|(name, value)| found.get(name).is_some_and(|found| matches(value, found))),
        (Bson::Array(wanted), Bson::Array(found)) => {
            wanted.len() == found.len() && wanted.iter().zip(found).all(|(a, b)| matches(a, b))
        }
        _ => wanted == found,
    }
}

/// Runs an operation with the Rust driver. Options go into the command as they are, so that none is lost.
async fn run(db: &Database, collection: &str, operation: &Document) -> Result<Bson> {
    let mut arguments = operation.get_document("arguments").cloned().unwrap_or_default();
    let (filter, size) = (
        arguments.remove("filter").unwrap_or(doc! {}.into()),
        arguments.remove("batchSize"),
    );
    let size = size.and_then(|size| size.as_i32()).unwrap_or(101);
    let (mut command, result) = match operation.get_str("name")? {
        "find" => (doc! { "find": collection, "filter": filter, "batchSize": size }, None),
        "aggregate" => (doc! { "aggregate": collection, "cursor": { "batchSize": size } }, None),
        "count" | "estimatedDocumentCount" => (doc! { "count": collection, "query": filter }, Some("n")),
        "distinct" => (
            doc! { "distinct": collection, "query": filter, "key": arguments.remove("fieldName") },
            Some("values"),
        ),
        "countDocuments" => {
            let options: mongodb::options::CountOptions = bson::deserialize_from_document(arguments)?;
            let filter = filter.as_document().context("no filter")?.clone();
            let count = db
                .collection::<Document>(collection)
                .count_documents(filter)
                .with_options(options)
                .await?;
            return Ok(i32::try_from(count)?.into());
        }
        other => anyhow::bail!("the operation {other} is unknown"),
    };
    command.extend(arguments);
    match result {
        Some(field) => db.run_command(command).await?.remove(field).context("no result"),
        None => Ok(db
            .run_cursor_command(command)
            .batch_size(size as u32)
            .await?
            .try_collect::<Vec<_>>()
            .await?
            .into()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_read_cases_of_the_driver_specification_have_their_results() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../shared/driver-specs/crud")
        .read_dir()
        .context("cannot list ../shared/driver-specs/crud")?;
    let env = TestEnvironment::new().await?;
    let (source, headwater) = backed_up(&env).await?;
    let mut reads = Vec::new();
    for entry in folder {
        let path = entry?.path();
        let file: Document = serde_json::from_slice(&std::fs::read(&path)?)?;
        let db = source
            .client()
            .database(&path.file_stem().context("no name")?.to_string_lossy());
        for data in documents(&file, "initialData") {
            db.create_collection(data.get_str("collectionName")?).await?;
            if documents(data, "documents").next().is_some() {
                db.collection::<Document>(data.get_str("collectionName")?)
                    .insert_many(documents(data, "documents"))
                    .await?;
            }
        }
        let cases = documents(&file, "tests").filter(|case| applies(&file) && applies(case));
        for operation in cases.flat_map(|case| documents(case, "operations")) {
            if operation.get_str("name")? == "createCollection" {
                let view = operation.get_document("arguments")?;
                db.run_command(doc! { "create": view.get("collection"), "viewOn": view.get("viewOn"), "pipeline": view.get("pipeline") }).await?;
            } else if let Some(wanted) = operation.get("expectResult") {
                let mut collections =
                    documents(&file, "createEntities").filter_map(|entity| entity.get_document("collection").ok());
                let collection = collections
                    .find(|one| one.get("id") == operation.get("object"))
                    .context("no collection")?;
                reads.push((
                    db.name().to_owned(),
                    collection.get_str("collectionName")?.to_owned(),
                    operation.clone(),
                    wanted.clone(),
                ));
            }
        }
    }
    assert_eq!(reads.len(), 40);
    let opened = open_present(&source, &headwater).await?;
    let client = opened.client().await?;
    for (db, collection, operation, wanted) in reads {
        let found = run(&client.database(&db), &collection, &operation).await;
        ensure!(
            found.as_ref().is_ok_and(|found| matches(&wanted, found)),
            "{db}: {operation}: {found:?}"
        );
    }
    Ok(())
}
