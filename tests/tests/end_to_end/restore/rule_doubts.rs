//! Rules that would do nothing, long rules, and whether a masked copy works.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use bson::oid::ObjectId;
use bson::{Document, doc};
use headwater_tests::opened::output_of;
use headwater_tests::{Ended, Headwater, Mongod, until};

use crate::dbpath::shop::commands;
use crate::setup::case::{Case, count, run, says, server};

/// The last user has failed the validator all along, by a field that no rule changes.
const SHOP: &str = "
    {create: 'users', validator: {$jsonSchema: {required: ['ssn', 'name'], properties: {born: {bsonType: 'date'}}}}},
    {createIndexes: 'users', indexes: [{key: {phone: 1}, name: 'phone', unique: true, partialFilterExpression: {phone: {$gt: ''}}}]},
    {insert: 'users', bypassDocumentValidation: true, documents: [
        {_id: ObjectId('000000000000000000000001'), name: 'a', email: 'Ann@Example.com', phone: '', ssn: 1, born: Date(1)},
        {_id: ObjectId('0000000000000000000fffff'), phone: '', ssn: 2}]},
    {insert: 'posts', documents: [{author: '000000000000000000000001', email: 'ann@example.com'}]},
    {insert: 'fs.files', documents: [{_id: 1, metadata: {owner: 1}}, {_id: 2, metadata: {owner: 2}}]},
    {insert: 'fs.chunks', documents: [{files_id: 1, n: 0}, {files_id: 1, n: 1}, {files_id: 2, n: 0}]},
    {createIndexes: 'places', indexes: [{key: {at: '2dsphere'}, name: 'geo'}]},
    {insert: 'places', documents: [{at: [1, 2], who: 'M4RK'}]}";

/// A backup, and a server to restore it to.
struct Site {
    case: Case,
    target: Mongod,
    at: String,
}

impl Site {
    async fn of(case: Case) -> Result<Site> {
        let (target, ()) = tokio::try_join!(case.env.mongod(server(case.source.release()).mongod), case.protect())?;
        let at = case.stored().await?;
        fs::write(case.env.path().join("secret"), "hush-hush-hush-hush")?;
        Ok(Site { case, target, at })
    }

    async fn shop() -> Result<Site> {
        let case = Case::new().await?;
        commands(case.source.client(), "shop", SHOP).await?;
        Site::of(case).await
    }

    fn write_rules(&self, text: &str) -> Result<String> {
        let path = self.case.env.path().join("rules.yaml");
        fs::write(&path, format!("secretFile: secret\nothers: keep\n{text}"))?;
        Ok(path.display().to_string())
    }

    async fn restore(&self, options: &[&str]) -> Result<Ended> {
        self.target.client().database("shop").drop().await?;
        let uri = self.target.uri();
        self.case
            .restore_at(&self.at, &[options, &["--to-uri", &uri]].concat())
            .await
    }

    async fn restore_with(&self, rules: &str) -> Result<Ended> {
        self.restore(&["--rules", &self.write_rules(rules)?]).await
    }

    async fn has(&self, collection: &str, wanted: u64) -> Result<()> {
        let found = count(self.target.client(), "shop", collection).await?;
        ensure!(
            found == wanted,
            "{collection} has {found} documents instead of {wanted}"
        );
        Ok(())
    }

    async fn is_doubted(&self, rules: &str, doubt: &str) -> Result<()> {
        let path = self.write_rules(&format!("rules: [{rules}]"))?;
        says(
            &self.restore(&["--rules", &path, "--dry-run"]).await?,
            0,
            &["warning", doubt, "tried them on all"],
        )?;
        says(
            &self.restore_with(&format!("version: 2\nrules: [{rules}]")).await?,
            2,
            &[doubt],
        )?;
        self.has("users", 0).await
    }

    async fn a_misspelt_filter_is_a_warning(&self) -> Result<()> {
        let ended = self
            .restore(&["--filter", "{autor: {$ne: 1}}", "--ns-include", "shop.posts"])
            .await?;
        says(&ended, 0, &["warning: the rule for *: no document has autor"])
    }

    async fn a_customer_gets_their_chunks(&self) -> Result<()> {
        says(
            &self.restore(&["--filter", "{'metadata.owner': 1}", "--verify"]).await?,
            0,
            &[],
        )?;
        self.has("fs.chunks", 2).await
    }

    async fn an_erased_person_leaves_no_chunks(&self) -> Result<()> {
        let path = self.write_rules(r#"rules: [{ns: shop.fs.files, filter: "{'metadata.owner': {$ne: 1}}"}]"#)?;
        says(
            &self
                .restore(&["--rules", &path, "--ns-include", "shop.fs.chunks"])
                .await?,
            0,
            &[],
        )?;
        self.has("fs.chunks", 1).await
    }

    async fn the_masked_copy_joins(&self) -> Result<()> {
        let rules = "version: 2\nrules:\n\
            - {ns: shop.users, mask: {_id: hash, email: email, phone: hash, born: {set: ISODate('1990-01-01')}}}\n\
            - {ns: shop.posts, mask: {author: hash, email: email}}";
        says(&self.restore_with(rules).await?, 0, &["the target rejected nothing"])?;

        let shop = self.target.client().database("shop");
        let post = shop
            .collection::<Document>("posts")
            .find_one(doc! {})
            .await?
            .unwrap_or_default();
        let author = doc! { "_id": ObjectId::parse_str(post.get_str("author")?)?, "email": post.get_str("email")? };
        let command = doc! { "count": "users", "query": author, "collation": { "locale": "en", "strength": 2 } };
        ensure!(
            shop.run_command(command).await?.get_i32("n")? == 1,
            "the post has no author"
        );
        Ok(())
    }

    async fn invalid_documents_are_reported(&self) -> Result<()> {
        let ended = self
            .restore_with("rules: [{ns: shop.users, mask: {ssn: remove}}]")
            .await?;
        says(&ended, 0, &["warning: shop.users: 2 documents fail its validator"])?;
        let ended = self
            .restore_with("version: 2\nrules: [{ns: shop.users, mask: {born: {set: null}}}]")
            .await?;
        says(&ended, 12, &["shop.users: 1 documents fail its validator"])
    }

    async fn the_target_is_not_quoted(&self) -> Result<()> {
        let ended = self
            .restore_with("rules: [{ns: shop.places, mask: {at: {set: [999, 999]}}}]")
            .await?;
        let bundle = self.case.path("bundle.json")?;
        let headwater = &self.case.headwater;
        says(
            &headwater
                .run(["support", "bundle", "--to-file", &bundle, "--yes"])
                .await?,
            0,
            &[],
        )?;

        for text in [
            format!("{ended:?}"),
            fs::read_to_string(bundle)?,
            fs::read_to_string(headwater.log("daemon"))?,
        ] {
            ensure!(!text.contains("M4RK"), "a value of a document is quoted");
        }
        says(&ended, 12, &["index geo of shop.places", "error 16755"])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_rule_silently_does_nothing_or_breaks_the_copy() -> Result<()> {
    let site = Site::shop().await?;

    let mut outcomes = Vec::new();
    for (rules, doubt) in [
        (
            r#"{ns: shop.users, filter: "{_id: {$nin: ['000000000000000000000001']}}"}"#,
            "compares _id with String",
        ),
        ("{ns: shop.*, mask: {emial: email optional}}", "no document has emial"),
        (
            "{ns: shop.posts}, {ns: shop.*, mask: {email: email optional}}",
            "switches off the mask of email",
        ),
        ("{ns: shop.users, mask: {born: {set: unknown}}}", "set changes born"),
    ] {
        outcomes.push(site.is_doubted(rules, doubt).await);
    }
    outcomes.extend([
        site.a_misspelt_filter_is_a_warning().await,
        site.a_customer_gets_their_chunks().await,
        site.an_erased_person_leaves_no_chunks().await,
        site.the_masked_copy_joins().await,
        site.invalid_documents_are_reported().await,
        site.the_target_is_not_quoted().await,
    ]);

    let errors = Vec::from_iter(
        outcomes
            .into_iter()
            .filter_map(Result::err)
            .map(|error| format!("{error:#}")),
    );
    ensure!(
        errors.is_empty(),
        "{} cases failed:\n{}",
        errors.len(),
        errors.join("\n")
    );
    Ok(())
}

/// The long rules below a directory of a store.
fn stored_rules(directory: &Path) -> Vec<String> {
    let paths = fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    if directory.ends_with("rules") {
        paths.flat_map(fs::read_to_string).collect()
    } else {
        paths.flat_map(|path| stored_rules(&path)).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "kills a daemon, and compiles 100 000 ids several times"]
async fn a_long_list_outlives_its_daemon_and_needs_no_writable_store() -> Result<()> {
    let mut site = Site::shop().await?;
    let ids = String::from_iter((0..100_000).map(|id| format!("{id:024x}\r\n")));
    fs::write(site.case.env.path().join("erased.txt"), ids)?;
    let rules = site.write_rules(
        "version: 2\nlists: {erased: {file: erased.txt, type: objectId}}\n\
         rules: [{ns: shop.users, filter: \"{_id: {$nin: List('erased')}}\", mask: {ssn: hash}}]",
    )?;
    let store = site.case.headwater.node_folder().join("store");

    let client = site.target.client();
    let hold = async |mode: &str| {
        let data = doc! { "failCommands": ["insert"], "namespace": "shop.users", "closeConnection": true };
        run(
            client,
            "admin",
            doc! { "configureFailPoint": "failCommand", "mode": mode, "data": data },
        )
        .await
    };
    hold("alwaysOn").await?;
    let uri = site.target.uri();
    let headwater = &mut site.case.headwater;
    let command = headwater.command([
        "restore", "default", "--yes", "--verify", "--at", &site.at, "--rules", &rules, "--to-uri", &uri,
    ]);
    let killing = async {
        until("the posts", || async {
            Ok((count(client, "shop", "posts").await? == 1).then_some(()))
        })
        .await?;
        headwater.daemon()?.kill()?;
        let stored = stored_rules(&store);
        ensure!(
            stored.len() == 1 && !stored[0].contains("hush"),
            "the store must have the rules without their secret"
        );
        hold("off").await?;
        headwater.start_daemon().await
    };
    let (ended, ()) = tokio::try_join!(Headwater::end(command), killing)?;
    says(&ended, 0, &["kept 1 of 2 documents"])?;
    site.has("users", 1).await?;

    let from_store = format!("file:{}", store.display());
    says(
        &site.restore(&["--rules", &rules, "--store", &from_store]).await?,
        0,
        &[],
    )?;
    site.has("users", 1).await?;

    let dump = site.case.path("dump")?;
    says(
        &site
            .case
            .restore_at(&site.at, &["--rules", &rules, "--to-dir", &dump])
            .await?,
        0,
        &["kept 1 of 2 documents"],
    )?;
    until("the removal of the rules", || async {
        Ok(stored_rules(&store).is_empty().then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs more data than a plan reads"]
async fn a_doubt_that_needs_all_documents_fails_every_kind_of_target() -> Result<()> {
    let case = Case::new().await?;
    case.env.expect_error("Response payload stream error");
    for id in 0..100 {
        let document = doc! { "_id": id, "text": "a".repeat(1 << 20) };
        case.run("shop", doc! { "insert": "posts", "documents": [document] })
            .await?;
    }
    let site = Site::of(case).await?;
    let rules = site.write_rules("version: 2\nrules: [{ns: shop.posts, filter: '{autor: {$ne: 1}}', only: [_id]}]")?;

    for (option, target) in [
        ("--to-uri", site.target.uri()),
        ("--to-dir", site.case.path("dump")?),
        ("--to-archive", site.case.path("archive")?),
        ("--to-dbpath", site.case.path("data")?),
    ] {
        let ended = site
            .case
            .restore_at(&site.at, &["--rules", &rules, option, &target])
            .await?;
        says(
            &ended,
            1,
            &["as far as the plan has read", "delete what this restore has written"],
        )?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "installs Django"]
async fn users_of_a_django_site_log_in_read_and_write_on_its_masked_copy() -> Result<()> {
    let application = Path::new(env!("CARGO_MANIFEST_DIR")).join("applications/development/billing");
    let python = async |server: String, arguments: &[&str]| {
        let mut command = xtask::tools::python_with(&fs::read_to_string(application.join("requirements.txt"))?)?;
        command
            .current_dir(&application)
            .env("DJANGO_SETTINGS_MODULE", "settings")
            .env("MONGO_URI", server.replacen("/?", "/shop?", 1));
        output_of(command, arguments).await
    };
    let visit = include_str!("billing_visit.py");

    let case = Case::new().await?;
    python(case.source.uri(), &["install.py"]).await?;
    python(case.source.uri(), &["-c", visit, "source"]).await?;

    let site = Site::of(case).await?;
    says(
        &site.restore_with(include_str!("billing_rules.yaml")).await?,
        0,
        &["masked", "1 documents were spared"],
    )?;
    python(site.target.uri(), &["-c", visit, "copy"]).await?;
    site.has("ledger_invoice", 181).await
}
