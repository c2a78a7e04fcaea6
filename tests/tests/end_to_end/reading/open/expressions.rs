//! Each expression is evaluated for every pair of some unusual values, here and by a server.

use std::collections::BTreeMap;

use bson::RawDocumentBuf;
use headwater_query::{Collation, Projection, QueryError};
use headwater_tests::{MongodSpec, is_long_run};

use super::*;

/// What the server makes of the documents with these ids; `None` if it fails.
async fn projected(server: &mut Wire, projection: &Document, ids: &[i32]) -> Result<Option<Vec<RawDocumentBuf>>> {
    let find =
        doc! { "find": "pairs", "filter": { "_id": { "$in": ids } }, "projection": projection, "batchSize": i32::MAX };
    let reply = server.ask_raw("shop", &find).await?;
    let Ok(cursor) = reply.get_document("cursor") else {
        return Ok(None);
    };
    Ok(cursor
        .get_array("firstBatch")?
        .into_iter()
        .map(|one| Some(one.ok()?.as_document()?.to_owned()))
        .collect())
}

/// The types and values of a result. All NaNs look alike.
fn shown(result: &RawDocumentBuf) -> String {
    Document::try_from(&**result).map_or_else(
        |error| error.to_string(),
        |result| Bson::from(result).into_canonical_extjson()["v"].to_string(),
    )
}

/// The pairs for which the answers differ, and the number of compared answers.
async fn differences(
    server: &mut Wire,
    version: &str,
    expression: &str,
    pairs: &[Document],
) -> Result<(Vec<String>, usize)> {
    let projection = written(&format!("v: {expression}"))?;
    let context = headwater_query::Context::new(&Collation::simple()).with_version(version);
    let parsed = Projection::parse_in(&RawDocumentBuf::try_from(&projection)?, &context)?;
    let (mut answers, mut singly) = (BTreeMap::new(), Vec::new());
    for (id, pair) in (0..)
        .zip(pairs)
        .filter(|(_, pair)| expression.contains("$b'") || !pair.contains_key("b"))
    {
        match parsed.apply(&pair.to_vec()?) {
            Ok(answer) => drop(answers.insert(id, RawDocumentBuf::from_bytes(answer)?)),
            Err(QueryError::Invalid(_)) => singly.push((id, None)),
            Err(_) => {}
        }
    }
    let is_null = |answer: &RawDocumentBuf| matches!(answer.get("v"), Ok(Some(bson::RawBsonRef::Null)));
    singly.extend(
        answers
            .extract_if(.., |_, answer| is_null(answer))
            .map(|(id, answer)| (id, Some(answer))),
    );
    ensure!(!answers.is_empty(), "{expression} has no answer");
    // An error costs a command, so the short run takes a sample of the pairs.
    let is_complete = is_long_run() || !expression.contains("$b'");
    let mut singly: Vec<_> = singly.into_iter().step_by(if is_complete { 1 } else { 23 }).collect();
    let (count, ids) = (answers.len() + singly.len(), Vec::from_iter(answers.keys().copied()));
    let mut together = projected(server, &projection, &ids)
        .await?
        .unwrap_or_default()
        .into_iter();
    answers.retain(|_, answer| together.next().as_ref() != Some(answer));
    singly.extend(answers.into_iter().map(|(id, answer)| (id, Some(answer))));
    let mut wrong = Vec::new();
    for (id, found) in singly {
        let wanted = projected(server, &projection, &[id]).await?.map(|one| shown(&one[0]));
        // A known difference: beside a null, the server may also check the types of the other arguments.
        let is_known = wanted.is_none() && found.as_ref().is_some_and(is_null);
        let found = found.as_ref().map(shown);
        if wanted != found && !is_known {
            let [wanted, found] = [wanted, found].map(|answer| answer.unwrap_or("an error".to_owned()));
            wrong.push(format!("{}: {found} instead of {wanted}", pairs[id as usize]));
        }
    }
    Ok((wrong, count))
}

#[tokio::test(flavor = "multi_thread")]
async fn expressions_have_the_values_and_errors_of_a_server() -> Result<()> {
    expressions_equal(&default_release()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn expressions_are_those_of_6_0() -> Result<()> {
    expressions_equal("6.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn expressions_are_those_of_7_0() -> Result<()> {
    expressions_equal("7.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn expressions_are_those_of_8_3() -> Result<()> {
    expressions_equal("8.3").await
}

async fn expressions_equal(release: &str) -> Result<()> {
    let version = xtask::mongod::version(release)?;
    let env = TestEnvironment::new().await?;
    let mongod = env.mongod(MongodSpec::default().release(release)).await?;
    let values = written(&format!("all: [{}]", lines("values.txt")?.join(",")))?;
    let values: Vec<_> = values.get_array("all")?.iter().map(Some).chain([None]).collect();
    let mut pairs = Vec::new();
    for (a, b) in values.iter().flat_map(|a| values.iter().map(move |b| (*a, *b))) {
        let mut pair = doc! { "_id": pairs.len() as i32 };
        pair.extend(
            [("a", a), ("b", b)]
                .into_iter()
                .filter_map(|(name, value)| Some((name.to_owned(), value?.clone()))),
        );
        pairs.push(pair);
    }
    let mut server = Wire::connect(&mongod.address()).await?;
    server
        .command("shop", &doc! { "insert": "pairs", "documents": &pairs })
        .await?;
    let (mut report, mut compared) = (Vec::new(), 0);
    for line in lines("expressions.txt")? {
        let (operators, arguments) = line.split_once(": ").context("no arguments")?;
        for operator in operators.split(' ') {
            let expression = format!("{{{operator}: {arguments}}}");
            let (wrong, count) = differences(&mut server, version, &expression, &pairs).await?;
            compared += count;
            report.extend(
                wrong
                    .iter()
                    .step_by(wrong.len() / 6 + 1)
                    .map(|one| format!("{expression} ({}) of {one}", wrong.len())),
            );
        }
    }
    eprintln!("{compared} answers were compared");
    ensure!(report.is_empty(), "{}", report.join("\n"));
    Ok(())
}
