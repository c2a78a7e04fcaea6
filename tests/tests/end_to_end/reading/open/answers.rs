//! An opened instant and its source get the same commands.

use super::*;

/// The result of a command, without what describes the server.
async fn result(wire: &mut Wire, command: &Document) -> Result<Document> {
    let reply = wire.command("shop", command).await?;
    if !reply.contains_key("cursor") {
        let compared = [
            "n",
            "values",
            "collections",
            "md5",
            "views",
            "objects",
            "count",
            "nindexes",
            "databases",
        ];
        return Ok(compared
            .into_iter()
            .filter_map(|name| Some((name.to_owned(), reply.get(name)?.clone())))
            .collect());
    }
    let mut documents = drained(wire, reply).await?;
    if command.contains_key("listCollections") {
        documents.sort_by_key(Bson::to_string);
    }
    Ok(doc! { "documents": documents })
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_get_the_answers_of_the_source_byte_for_byte_or_are_refused_by_name() -> Result<()> {
    answers_equal(&default_release()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn commands_get_the_answers_of_6_0() -> Result<()> {
    answers_equal("6.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn commands_get_the_answers_of_7_0() -> Result<()> {
    answers_equal("7.0").await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn commands_get_the_answers_of_8_3() -> Result<()> {
    answers_equal("8.3").await
}

/// `names` has a collation. 8.0 has ICU 57.1 like all of MongoDB's own builds; conda-forge links earlier ones to a newer one.
fn needs_8_0(question: &str) -> bool {
    question.contains("names") || question == "dbHash: 1"
}

async fn answers_equal(release: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (source, headwater) = backed_up_on(&env, release).await?;
    let mut server = Wire::connect(&source.member(0).address()).await?;
    // The slot-based engine gives the matches of a `$lookup` in an order that differs from run to run.
    let classic_lookup = doc! { "setParameter": 1, "internalQuerySlotBasedExecutionDisableLookupPushdown": true };
    server.command("admin", &classic_lookup).await?;
    let is_asked = |question: &String| release >= "8.0" || !needs_8_0(question);
    for line in lines("data.txt")? {
        server.command("shop", &written(&line)?).await?;
    }
    for line in [
        "create: 'names', collation: {locale: 'sv'}",
        "insert: 'names', documents: [{_id: 1, a: 'z'}, {_id: 2, a: 'ä'}]",
    ] {
        server.command("swedish", &written(line)?).await?;
    }
    let opened = open_present(&source, &headwater).await?;
    let (mut wire, mut wrong) = (opened.wire().await?, Vec::new());
    for line in lines("questions.txt")?.into_iter().filter(is_asked) {
        let command = written(&match line.split_once(" | ") {
            Some((collection, stages)) => format!("aggregate: '{collection}', cursor: {{}}, pipeline: [{stages}]"),
            None => line.clone(),
        })?;
        match (result(&mut server, &command).await, result(&mut wire, &command).await) {
            (Ok(wanted), Ok(found)) if !wanted.is_empty() && wanted.to_vec()? == found.to_vec()? => {}
            (Ok(wanted), Ok(found)) => wrong.push(format!("{line}\n  server {wanted}\n  open   {found}")),
            (wanted, found) => wrong.push(format!("{line}\n  {:?}\n  {:?}", wanted.err(), found.err())),
        }
    }
    // A collation that is not supported stops only the reads that need it.
    for (line, is_answered) in [
        ("find: 'names'", true),
        ("count: 'names'", true),
        ("find: 'names', filter: {_id: {$gt: 0}, a: /z/}, sort: {_id: -1}", true),
        ("find: 'names', filter: {a: 'z'}", false),
        ("find: 'names', sort: {a: 1}", false),
    ] {
        if is_done(&wire.ask("swedish", &written(line)?).await?) != is_answered {
            wrong.push(format!("{line} under a Swedish collation"));
        }
    }
    for line in lines("refusals.txt")? {
        let parts: Vec<_> = line.split(" | ").collect();
        wrong.extend(
            fails(&mut wire, parts[2], parts[0].parse()?, parts[1])
                .await
                .err()
                .map(|error| error.to_string()),
        );
    }
    for line in lines("compass.txt")? {
        let parts: Vec<_> = line.split(" | ").collect();
        let command = written(parts[2])?;
        let replies = [
            server.ask(parts[0], &command).await?,
            wire.ask(parts[0], &command).await?,
        ];
        let has_field = |reply: &Document| Bson::from(reply).into_relaxed_extjson().pointer(parts[1]).is_some();
        if is_done(&replies[0]) != is_done(&replies[1]) || !replies.iter().all(has_field) {
            wrong.push(format!("{line}\n  {}", replies[1]));
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}
