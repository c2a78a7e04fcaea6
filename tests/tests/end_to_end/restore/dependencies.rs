//! What an object needs comes along or is named.

use anyhow::{Result, ensure};
use bson::spec::BinarySubtype;
use bson::{Binary, doc};
use mongodb::Client;

use crate::setup::case::{Case, count, fill, login, names, run, says};

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypted_collection_brings_its_state_collections_also_under_a_new_name() -> Result<()> {
    let case = Case::new().await?;
    let (esc, ecoc) = ("enxcol_.patients.esc", "enxcol_.patients.ecoc");
    for name in [esc, ecoc] {
        case.run(
            "shop",
            doc! { "create": name, "clusteredIndex": { "key": { "_id": 1 }, "unique": true } },
        )
        .await?;
        fill(case.source.client(), name, 0..3).await?;
    }
    let key = Binary {
        subtype: BinarySubtype::Uuid,
        bytes: vec![1; 16],
    };
    let field = doc! { "path": "ssn", "bsonType": "string", "keyId": key, "queries": { "queryType": "equality" } };
    let fields = doc! { "escCollection": esc, "ecocCollection": ecoc, "fields": [field] };
    case.run("shop", doc! { "create": "patients", "encryptedFields": fields })
        .await?;
    case.protect().await?;
    let (client, uri) = (case.source.client(), case.source.uri());
    let renamed = |to: &'static str| ["--to-uri", &uri, "--ns-include", "shop.patients", "--ns-rename", to];
    says(&case.restore(&renamed("shop.patients=copy.patients")).await?, 0, &[])?;
    ensure!(names(client, "copy").await? == [ecoc, esc, "patients"]);
    says(
        &case.restore(&renamed("shop.patients=shop.rescued")).await?,
        0,
        &["key vault"],
    )?;
    ensure!(count(client, "shop", "enxcol_.rescued.esc").await? == 3);
    let listed = case
        .run("shop", doc! { "listCollections": 1, "filter": { "name": "rescued" } })
        .await?
        .to_string();
    ensure!(
        listed.contains("enxcol_.rescued.ecoc") && !listed.contains("patients"),
        "{listed}"
    );
    // The server lets only some users rename an encrypted collection.
    let (target, root) = case.guarded_set().await?;
    run(
        &root,
        "shop",
        doc! { "createUser": "owner", "pwd": "x", "roles": ["dbOwner"] },
    )
    .await?;
    for (db, user, warns) in [
        ("admin", "root", false),
        ("admin", "root", false),
        ("shop", "owner", true),
    ] {
        let ended = case
            .restore(&[
                "--to-uri",
                &login(target.member(0), db, user),
                "--ns-include",
                "shop.patients",
                "--drop",
            ])
            .await?;
        ensure!(
            ended.code == 0 && ended.stderr.contains("dropped before") == warns,
            "{ended:?}"
        );
        ensure!(names(&root, "shop").await? == [ecoc, esc, "patients"]);
    }
    let torn = case
        .restore(&[
            "--to-archive",
            "-",
            "--dry-run",
            "--ns-exclude",
            "shop.enxcol_.patients.*",
        ])
        .await?;
    ensure!(
        torn.code != 0 && torn.stderr.contains("shop.patients needs"),
        "{torn:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_brings_the_roles_that_it_has_and_inherits() -> Result<()> {
    let case = Case::new().await?;
    fill(case.source.client(), "orders", 0..10).await?;
    let role = |name: &str, inherits| doc! { "createRole": name, "privileges": [], "roles": [inherits] };
    case.run("admin", role("base", doc! { "role": "read", "db": "shop" }))
        .await?;
    case.run("admin", role("shopReader", doc! { "role": "base", "db": "admin" }))
        .await?;
    case.run("admin", role("unrelated", doc! { "role": "read", "db": "other" }))
        .await?;
    case.run(
        "shop",
        doc! { "createUser": "app", "pwd": "x", "roles": [{ "role": "shopReader", "db": "admin" }] },
    )
    .await?;
    case.protect().await?;
    let (target, root) = case.guarded_target().await?;
    let to = login(&target, "admin", "root");
    says(
        &case
            .restore(&["--to-uri", &to, "--ns-include", "shop.*", "--with-users"])
            .await?,
        0,
        &[],
    )?;
    let app = Client::with_uri_str(login(&target, "shop", "app")).await?;
    ensure!(count(&app, "shop", "orders").await? == 10);
    ensure!(
        run(&root, "admin", doc! { "rolesInfo": 1 })
            .await?
            .get_array("roles")?
            .len()
            == 2
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_names_what_a_view_reads_and_the_other_half_of_gridfs() -> Result<()> {
    let case = Case::new().await?;
    for name in ["orders", "people", "fs.files", "fs.chunks"] {
        fill(case.source.client(), name, 0..1).await?;
    }
    let join = doc! { "$lookup": { "from": "people", "pipeline": [], "as": "p" } };
    case.run(
        "shop",
        doc! { "create": "open", "viewOn": "orders", "pipeline": [join] },
    )
    .await?;
    case.protect().await?;
    let plan = async |options: &[&str]| {
        case.restore(&[&["--to-archive", "-", "--dry-run"], options].concat())
            .await
    };
    says(
        &plan(&["--ns-include", "shop.open"]).await?,
        0,
        &["needs shop.orders", "needs shop.people"],
    )?;
    says(
        &plan(&["--ns-exclude", "shop.fs.chunks"]).await?,
        0,
        &["needs shop.fs.chunks"],
    )?;
    says(
        &plan(&["--ns-rename", "shop.fs.files=shop.old.files"]).await?,
        0,
        &["needs shop.old.chunks"],
    )?;
    ensure!(!plan(&[]).await?.stdout.contains("needs"));
    Ok(())
}
