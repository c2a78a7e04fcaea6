//! The crate `query` and a real mongod get the same questions over the same documents, and must give the same answers.

mod generator;
mod oracle;

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use bson::{Document, doc};
use headwater_query::{Collation, Filter, Sort};
use headwater_tests::{TestEnvironment, is_long_run};
use xtask::mongod::default_release;

use generator::{CLAUSE_OPERATORS, FIELD_OPERATORS, Generator, LOCALES, document};
use oracle::{Oracle, Outcome, WITH_ICU_57, raw};

const DOCUMENTS: usize = 40;
const QUESTIONS_PER_COLLECTION: usize = 250;

/// The long run asks ten times as many questions.
fn scale() -> usize {
    if is_long_run() { 10 } else { 1 }
}

fn generator() -> Result<Generator> {
    let seed = std::env::var("HEADWATER_SEED").map_or(Ok(1), |seed| seed.parse());
    Ok(Generator::new(seed.context("HEADWATER_SEED is no number")?))
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_questions_get_the_answers_of_a_server() -> Result<()> {
    generated_questions(&default_release()).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn questions_get_the_answers_of_6_0() -> Result<()> {
    generated_questions("6.0").await.and(unusual_questions("6.0").await)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn questions_get_the_answers_of_7_0() -> Result<()> {
    generated_questions("7.0").await.and(unusual_questions("7.0").await)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "repeats a test on another version of MongoDB"]
async fn questions_get_the_answers_of_8_3() -> Result<()> {
    generated_questions("8.3").await.and(unusual_questions("8.3").await)
}

async fn generated_questions(release: &str) -> Result<()> {
    let wanted = 5_000 * scale();
    let env = TestEnvironment::new().await?;
    let (mut oracle, mut generator) = (Oracle::of(&env, release).await?, generator()?);
    let (mut asked, mut answered) = (0, 0);
    let mut selective = BTreeMap::<String, usize>::new();
    while answered < wanted && asked < 2 * wanted {
        if asked % QUESTIONS_PER_COLLECTION == 0 {
            oracle.load(generator.collection(DOCUMENTS)).await?;
        }
        asked += 1;
        let question = generator.question();
        if let Outcome::Answered {
            is_selective,
            skips_keys,
        } = oracle.compare(&question).await?
        {
            answered += 1;
            for (feature, is_used) in features(&question).chain([("id_ranges".to_owned(), skips_keys)]) {
                *selective.entry(feature).or_default() += usize::from(is_used && is_selective);
            }
        }
    }
    oracle.finish()?;
    println!(
        "{answered} equal answers, {} questions refused by both",
        asked - answered
    );
    println!("answers that are neither empty nor everything: {selective:#?}");
    ensure!(answered == wanted, "most questions were refused");
    selective.retain(|_, count| *count < wanted / 100);
    ensure!(
        selective.is_empty(),
        "these are in too few selective questions: {selective:?}"
    );
    Ok(())
}

/// A document for each text.
fn numbered(texts: &[String]) -> Vec<Document> {
    texts
        .iter()
        .zip(0..)
        .map(|(text, id)| doc! { "_id": id, "a": text })
        .collect()
}

/// Every operator and part of a question, and whether this question uses it.
fn features(question: &Document) -> impl Iterator<Item = (String, bool)> {
    let operators = |part: &'static str, names: Vec<&'static str>| {
        let text = question.get(part).map(ToString::to_string).unwrap_or_default();
        names
            .into_iter()
            .map(move |name| (format!("{part} {name}"), text.contains(&format!("\"{name}\":"))))
    };
    operators("filter", [&FIELD_OPERATORS[..], &CLAUSE_OPERATORS].concat())
        .chain(operators("projection", vec!["$slice", "$elemMatch"]))
        .chain(["projection", "sort", "collation"].map(|part| (part.to_owned(), question.contains_key(part))))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_accepted_character_is_collated_as_by_a_server() -> Result<()> {
    let sort = Sort::parse(
        &raw(&doc! { "a": 1 })?,
        &Collation::parse(&raw(&doc! { "locale": "en" })?)?,
    )?;
    let is_accepted = |text: &String| {
        sort.key(bson::rawdoc! { "a": text.as_str() }.as_bytes())
            .is_ok_and(|key| key.is_exact())
    };
    let characters: Vec<String> = ('\0'..='\u{ffff}').map(String::from).filter(is_accepted).collect();
    ensure!(
        characters.len() > 700,
        "only {} characters are accepted",
        characters.len()
    );
    let mut generator = generator()?;
    let mut texts = characters.clone();
    // Texts of few similar letters differ mostly at the lower levels.
    for alphabet in [
        "sSßśş",
        "σςΣάΑ",
        "aeAEæÆäǽ",
        "oeOœŒøØöợ",
        "dDðÐđď",
        "lLłľ·",
        "гГґҐѓиИйЙ\u{306}\u{301}\u{323}",
        "0019a-\u{1}\u{301}",
        ". …\u{a0}aA",
    ] {
        let alphabet: Vec<_> = alphabet.chars().map(String::from).collect();
        texts.extend((0..200).map(|_| generator.text_of(&alphabet)));
    }
    texts.extend((0..500).map(|_| generator.text_of(&characters)));
    texts.retain(is_accepted);
    let mut collations = LOCALES.map(|locale| doc! { "locale": locale }).to_vec();
    collations.extend((0..10 * scale()).map(|_| generator.collation()));

    let env = TestEnvironment::new().await?;
    let mut oracle = Oracle::of(&env, WITH_ICU_57).await?;
    oracle.load(numbered(&texts)).await?;
    // Both directions of `_id` together show which texts are equal.
    for (collation, direction) in collations.iter().flat_map(|each| [(each, 1), (each, -1)]) {
        let question = doc! { "sort": { "a": 1, "_id": direction }, "collation": collation };
        ensure!(
            oracle.compare(&question).await? != Outcome::Refused,
            "{question} was refused"
        );
    }
    oracle.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn answers_about_other_characters_are_those_of_a_server() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let (mut oracle, mut generator) = (Oracle::of(&env, WITH_ICU_57).await?, generator()?);
    let english = doc! { "locale": "en" };
    let filter = Filter::parse(&raw(&doc! { "a": "a" })?, &Collation::parse(&raw(&english)?)?)?;
    let has_bounds = |text: &String| filter.matches(bson::rawdoc! { "a": text.as_str() }.as_bytes()).is_ok();
    let characters: Vec<_> = ('\0'..='\u{1ffff}').map(String::from).filter(has_bounds).collect();
    ensure!(characters.len() > 30_000);
    oracle.load(numbered(&characters)).await?;
    for bound in ["яя", "¤", "|я"] {
        oracle
            .compare(&doc! { "filter": { "a": { "$lt": bound } }, "collation": &english })
            .await?;
    }
    let alphabet: Vec<_> = "aAbbtl19иий李王😀™ａ٣·\u{306}\u{334}\u{200d}"
        .chars()
        .map(String::from)
        .collect();
    let (rounds, mut answered) = (300 * scale(), 0);
    for _ in 0..rounds {
        let [a, b, c, operand] = [(); 4].map(|()| generator.text_of(&alphabet));
        oracle
            .load(vec![doc! { "_id": 1, "a": a }, doc! { "_id": 2, "a": [b, c] }])
            .await?;
        for mut question in [
            doc! { "filter": { "a": &operand } },
            doc! { "filter": { "a": { "$lte": &operand } } },
            doc! { "sort": { "a": 1, "_id": 1 } },
            doc! { "sort": { "a": -1, "_id": 1 }, "limit": 1 },
        ] {
            question.insert("collation", generator.collation());
            if oracle.is_answered(&question) {
                answered += 1;
                oracle.compare(&question).await?;
            }
        }
    }
    ensure!(answered > rounds, "only {answered} questions were answered");
    oracle.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn unusual_questions_are_answered_or_refused_as_by_a_server() -> Result<()> {
    unusual_questions(&default_release()).await
}

async fn unusual_questions(release: &str) -> Result<()> {
    let env = TestEnvironment::new().await?;
    let mut oracle = Oracle::of(&env, release).await?;
    let mut documents = generator()?.collection(DOCUMENTS);
    for text in [
        "{_id: 101, a: DBRef('c', 1)}",
        "{_id: 102, a: [DBRef('c', 1)]}",
        "{_id: 103, '': 1, a: {'': 1}, 'a.b': 1}",
    ] {
        documents.push(document(text));
    }
    oracle.load(documents).await?;
    for question in include_str!("query_language/unusual.txt").lines() {
        // conda-forge links earlier releases to another version of ICU.
        if release >= WITH_ICU_57 || !question.contains("57.1") {
            oracle.compare(&document(&format!("{{{question}}}"))).await?;
        }
    }
    oracle.finish()
}
