//! Accidents under the traffic of an application. The operator pastes what `changes` offers, and decides the rows that it leaves.
//!
//! The unit tests of `headwater_past::undo` score many more, on generated histories.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::try_join_all;
use headwater_tests::{Scope, contents};

use super::*;

const MEMBERS: i32 = 192;
const FLAGS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

fn member(id: i32) -> Document {
    let flags = (0..)
        .zip(FLAGS)
        .map(|(bit, flag)| (flag.to_owned(), Bson::from(id >> bit & 1 == 1)));
    doc! { "_id": id, "tier": "gold", "flags": Document::from_iter(flags), "logins": 0, "seen": 0, "text": "x".repeat(99) }
}

struct Trial<'a> {
    site: &'a Site<'a>,
    /// The members as they would be without the accidents.
    model: RefCell<Vec<Document>>,
    /// Held for each write of the application together with that of the model.
    turn: tokio::sync::Mutex<()>,
}

impl Trial<'_> {
    /// Writes in three sessions, and without one.
    async fn application(&self, is_over: &Cell<bool>) -> Result<()> {
        let (members, shop) = (self.site.collection("shop.members"), self.site.client.database("shop"));
        let mut sessions = try_join_all((0..3).map(|_| self.site.client.start_session().into_future())).await?;
        for number in (0..).take_while(|_| !is_over.get()) {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let (id, _turn) = (number * 67 % MEMBERS, self.turn.lock().await);
            let login = members.update_one(doc! { "_id": id }, doc! { "$inc": { "logins": 1 } });
            let logins = login.session(&mut sessions[number as usize % 3]).await?.modified_count as i32;
            let seen =
                doc! { "update": "members", "updates": [{ "q": { "_id": id }, "u": { "$inc": { "seen": 1 } } }] };
            let seen = shop.run_command(seen).await?.get_i32("nModified")?;
            let member = &mut self.model.borrow_mut()[id as usize];
            *member.get_i32_mut("logins")? += logins;
            *member.get_i32_mut("seen")? += seen;
        }
        Ok(())
    }

    /// Makes an accident, and pastes the first command. It must repair everything, and then no command may be offered for it.
    async fn survives(&self, summary: &str, accident: impl Future<Output = Result<()>>) -> Result<()> {
        let site = self.site;
        let others = async || anyhow::Ok(contents::read(&site.client, Scope::Users).await?.only(&["a", "b"]));
        let (sound, search) = (others().await?, format!("--since {}", site.now().await?));
        accident.await?;
        site.until_stored().await?;
        let shown = text(site.headwater, &format!("changes {search}")).await?;
        println!("{shown}");
        ensure!(shown.contains(summary), "{shown}");
        let (_, offered) = shown.split_once("headwater undo ").with_context(|| shown.clone())?;
        // The application neither inserts nor deletes, so such rows are the accident's.
        let mut except = site.except_left(&search, &shown).await?;
        for (row, summary) in shown
            .lines()
            .filter_map(|line| line.split_once(" row ")?.1.split_once(':'))
        {
            if summary.contains(" in shop.members") && !summary.contains("update") {
                except = except.replace(&format!("--except-row {row}"), &format!("--row {row}"));
            }
        }
        let offered = offered.lines().next().unwrap_or_default().replace("URI", &site.uri) + &except;
        println!("{}", text(site.headwater, &format!("undo {offered} --yes")).await?);

        let turn = self.turn.lock().await;
        let wanted: Vec<_> = self
            .model
            .borrow()
            .iter()
            .map(RawDocumentBuf::try_from)
            .collect::<Result<_, _>>()?;
        ensure!(site.bytes("shop.members").await? == wanted, "{shown}");
        drop(turn);
        sound.require_equal(&others().await?)?;
        site.until_stored().await?;
        let again = text(site.headwater, &format!("changes {search}")).await?;
        ensure!(
            again.contains("ncident 1, undone") && !again.contains("headwater "),
            "{again}"
        );
        Ok(())
    }

    /// A script sets a field in most members, and customers set it in others meanwhile.
    async fn script_among_customers(&self) -> Result<()> {
        let (members, client) = (
            self.site.collection("shop.members"),
            Client::with_uri_str(&self.site.uri).await?,
        );
        let script = client.database("shop").collection::<Document>("members");
        let mut session = client.start_session().await?;
        for id in 0..MEMBERS - 3 {
            let (query, update) = (doc! { "_id": id }, doc! { "$set": { "tier": "none" } });
            script.update_one(query, update).session(&mut session).await?;
            if id % 60 == 30 {
                let customer = MEMBERS - 1 - id / 60;
                members
                    .update_one(doc! { "_id": customer }, doc! { "$set": { "tier": "paid" } })
                    .await?;
                self.model.borrow_mut()[customer as usize].insert("tier", "paid");
            }
        }
        Ok(())
    }

    async fn accidents(&self) -> Result<()> {
        let site = self.site;
        // Without some seconds of traffic, nothing shows that it is ordinary.
        let logins = || {
            self.model
                .borrow()
                .iter()
                .flat_map(|member| member.get_i32("logins"))
                .sum::<i32>()
        };
        until("some traffic", || async { Ok((logins() >= 50).then_some(())) }).await?;
        let quiet = text(site.headwater, "changes").await?;
        ensure!(!quiet.contains("headwater "), "{quiet}");
        let flags = Vec::from_iter(FLAGS.map(|flag| format!("'flags.{flag}': false"))).join(", ");
        let flags = format!("{{update: 'members', updates: [{{q: {{}}, u: {{$set: {{{flags}}}}}, multi: true}}]}}");
        self.survives("189 updates of flags.a", site.run("shop", &flags))
            .await?;
        self.survives(
            "189 updates of tier in shop.members by one session",
            self.script_among_customers(),
        )
        .await?;
        let tests = "{delete: 'members', deletes: [{q: {}, limit: 0}]}
            {insert: 'members', documents: [{_id: -1}, {_id: -2}, {_id: -3}]}
            {delete: 'members', deletes: [{q: {}, limit: 0}]}
            {insert: 'tmp_report', documents: [{_id: 1}]}
            {drop: 'tmp_report'}";
        self.survives("deletions in shop.members", site.run("shop", tests))
            .await?;
        self.survives("drop of the database b", site.run("b", "{dropDatabase: 1}"))
            .await?;
        self.survives(
            "rename of a.c",
            site.run("admin", "{renameCollection: 'a.c', to: 'a.d'}"),
        )
        .await?;
        self.survives("drop of 1 view in b", site.run("b", "{drop: 'v'}")).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_offered_command_takes_back_the_whole_accident_and_nothing_else() -> Result<()> {
    let env = TestEnvironment::new().await?;
    let shop = Shop::start(&env, 1).await?;
    let site = Site::of(&shop);
    let trial = Trial {
        site: &site,
        model: RefCell::new((0..MEMBERS).map(member).collect()),
        turn: tokio::sync::Mutex::default(),
    };
    site.collection("shop.members")
        .insert_many((0..MEMBERS).map(member))
        .await?;
    for db in ["a", "b"] {
        site.run(
            db,
            "{insert: 'c', documents: [{_id: 1}]}\n{create: 'v', viewOn: 'c', pipeline: []}",
        )
        .await?;
    }
    let is_over = Cell::new(false);
    let operator = async {
        let outcome = trial.accidents().await;
        is_over.set(true);
        outcome
    };
    futures::try_join!(operator, trial.application(&is_over))?;

    // A plan names the rest of an incident, and one that is narrowed does not end with 0.
    let since = site.now().await?;
    let raise = "{update: 'members', updates: [{q: {}, u: {$inc: {level: 1}}, multi: true}]}";
    let half = site.mistake("shop", raise).await?;
    site.run("shop", raise).await?;
    let half = site.line(&format!("{half} --dry-run"));
    refused(
        site.headwater,
        &half,
        0,
        "the same incident has more: 192 updates of level",
    )
    .await?;
    let incident = site.advised(&format!("--since {since}")).await?;
    let narrowed = site.line(&format!("{incident} --filter {{_id:7}} --yes"));
    refused(
        site.headwater,
        &narrowed,
        12,
        "the other options leave out: at least 382",
    )
    .await?;
    refused(
        site.headwater,
        &site.line(&format!("{incident}00 --yes")),
        2,
        "copy it whole",
    )
    .await?;
    Ok(())
}
