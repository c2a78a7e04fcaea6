//! A collection with Queryable Encryption is never parted from its state. Counts cannot show that, so a genuine encrypting client
//! judges by its queries, after it has written and compacted once more.

use anyhow::{Result, ensure};
use bson::doc;
use headwater_tests::Ended;
use headwater_tests::opened::{Opened, output_of};
use headwater_tests::verification::until_complete;

use crate::setup::case::{Case, names, says};

/// A protected source, which is the target of the restores too. Each check has a database of its own.
struct Clinics(Case);

impl Clinics {
    async fn application(&self, namespace: &str, steps: &str) -> Result<String> {
        let client = xtask::tools::encrypting_pymongo(include_str!("encrypting_client.py"))?;
        let line = format!("{} {namespace} {steps}", self.0.source.uri());
        output_of(client, &Vec::from_iter(line.split(' '))).await
    }

    /// Creates the collection `patients` with ten documents. Returns that point in time.
    async fn open(&self, db: &str) -> Result<String> {
        self.0.run(db, doc! { "insert": "rooms", "documents": [{}] }).await?;
        self.application(&format!("{db}.patients"), "create insert=10").await?;
        self.0.stored().await
    }

    /// Leaves the state of a compaction behind. Returns that point in time.
    async fn interrupt_compaction(&self, db: &str) -> Result<String> {
        let fail_point = doc! { "configureFailPoint": "fleCompactOrCleanupFailBeforeECOCRead", "mode": { "times": 1 } };
        self.0.run("admin", fail_point).await?;
        let compacted = self.application(&format!("{db}.patients"), "compact").await;
        ensure!(compacted.is_err() && self.is_compacting(db).await?, "{compacted:?}");
        self.0.stored().await
    }

    async fn is_compacting(&self, db: &str) -> Result<bool> {
        let names = names(self.0.source.client(), db).await?;
        Ok(names.iter().any(|name| name == "enxcol_.patients.ecoc.compact"))
    }

    async fn finds(&self, namespace: &str, patients: usize) -> Result<()> {
        let found = self
            .application(namespace, "find insert-other compact insert=1 find")
            .await?;
        ensure!(
            found == format!("{patients}\n{}\n", patients + 1),
            "{namespace} has {patients}, found {found:?}"
        );
        Ok(())
    }

    /// Runs a command that writes to the source.
    async fn run(&self, line: &str) -> Result<Ended> {
        let line = format!("{line} --yes --to-uri {}", self.0.source.uri());
        self.0.headwater.run(line.split(' ')).await
    }

    async fn restore(&self, at: &str, options: &str) -> Result<Ended> {
        self.run(&format!("restore default --at {at} {options}")).await
    }

    async fn an_exclusion_spares_the_state(&self) -> Result<()> {
        let at = self.open("a").await?;
        self.application("a.patients", "insert=30").await?;

        says(
            &self
                .restore(&at, "--ns-include a.* --ns-exclude a.patients --drop")
                .await?,
            0,
            &[],
        )?;
        self.finds("a.patients", 40).await
    }

    async fn the_state_is_not_written_alone(&self) -> Result<()> {
        let at = self.open("b").await?;
        self.application("b.patients", "insert=30").await?;

        let rewound = self
            .run(&format!("rewind default --ns b.enxcol_.patients.esc --to {at}"))
            .await?;
        says(&rewound, 5, &["--ns-include b.patients --to-dir"])?;
        let restored = self.restore(&at, "--ns-include b.enxcol_.* --drop").await?;
        says(&restored, 2, &["name b.patients instead"])?;
        self.finds("b.patients", 40).await
    }

    async fn an_unfinished_compaction_comes_along(&self, db: &str) -> Result<()> {
        self.open(db).await?;
        let at = self.interrupt_compaction(db).await?;

        for to in [format!("{db}.rescued"), format!("{db}-copy.patients")] {
            let options = format!("--ns-include {db}.patients --ns-rename {db}.patients={to}");
            says(&self.restore(&at, &options).await?, 0, &[])?;
            self.finds(&to, 10).await?;
        }
        Ok(())
    }

    async fn a_replacement_takes_the_old_state_away(&self) -> Result<()> {
        let at = self.open("d").await?;
        self.application("d.patients", "insert=30").await?;
        self.interrupt_compaction("d").await?;

        says(&self.restore(&at, "--ns-include d.patients --drop").await?, 0, &[])?;
        ensure!(
            !self.is_compacting("d").await?,
            "the state of the old collection has stayed"
        );
        self.finds("d.patients", 10).await
    }

    async fn state_without_its_owner_replaces_none_that_has_one(&self) -> Result<()> {
        self.open("e").await?;
        self.0.run("e", doc! { "drop": "patients" }).await?;
        let at = self.0.stored().await?;
        self.0.run("e", doc! { "dropDatabase": 1 }).await?;
        self.open("e").await?;

        says(
            &self.restore(&at, "--ns-include e.* --drop").await?,
            5,
            &["--ns-exclude 'e.patients'"],
        )?;
        says(
            &self
                .restore(&at, "--ns-include e.* --drop --ns-exclude e.patients")
                .await?,
            0,
            &[],
        )?;
        self.finds("e.patients", 10).await
    }

    async fn the_advice_about_rules_works(&self) -> Result<()> {
        let at = self.open("f").await?;
        let file = self.0.path("rules.yaml")?;
        let options = format!("--rules {file} --ns-include f.* --ns-rename f.*=f-copy.*");

        std::fs::write(&file, "others: empty\nrules:\n- ns: f.rooms\n")?;
        says(
            &self.restore(&at, &options).await?,
            2,
            &["f.patients belongs to Queryable Encryption"],
        )?;
        says(
            &self
                .restore(&at, &format!("{options} --ns-exclude f.patients --dry-run"))
                .await?,
            0,
            &[],
        )?;

        std::fs::write(&file, "others: empty\nrules:\n- ns: f.patients\n")?;
        says(&self.restore(&at, &options).await?, 0, &[])?;
        self.finds("f-copy.patients", 10).await
    }

    async fn an_undo_leaves_the_parts_together(&self) -> Result<()> {
        let at = self.open("g").await?;
        says(&self.restore(&at, "--ns-include g.patients --drop").await?, 0, &[])?;
        let until = self.interrupt_compaction("g").await?;

        let undone = self
            .run(&format!("undo default --ns g.* --since {at} --until {until}"))
            .await?;
        says(&undone, 12, &["--ns-include g.patients --to-dir"])?;
        let output = undone.stdout + &undone.stderr;
        ensure!(
            !output.contains("--ns-include g.enxcol_") && !output.contains(".drop()"),
            "{output}"
        );
        self.finds("g.patients", 10).await
    }

    async fn deleted_documents_return_after_a_compaction(&self) -> Result<()> {
        let delete = doc! { "delete": "patients", "deletes": [{ "q": {}, "limit": 0 }] };
        let at = self.open("i").await?;
        self.0.run("i", delete.clone()).await?;
        let until = self.0.stored().await?;
        self.application("i.patients", "compact").await?;

        let undo = format!("undo default --ns i.patients --since {at} --until {until}");
        says(&self.run(&undo).await?, 0, &[])?;
        self.finds("i.patients", 10).await?;

        self.0.run("i", delete).await?;
        says(
            &self.run(&format!("rewind default --ns i.patients --to {at}")).await?,
            0,
            &[],
        )?;
        self.finds("i.patients", 10).await
    }

    async fn open_rejects_an_encrypted_query(&self) -> Result<()> {
        let opened = Opened::start(&self.0.headwater, "default --at latest").await?;
        let client = xtask::tools::encrypting_pymongo(include_str!("encrypting_client.py"))?;
        let found = output_of(client, &[&opened.uri, "a.patients", "find"]).await;

        ensure!(
            found
                .as_ref()
                .is_err_and(|error| error.to_string().contains("with Queryable Encryption")),
            "{found:?}"
        );
        Ok(())
    }

    async fn the_name_of_a_series_selects_its_buckets(&self) -> Result<()> {
        self.0
            .run("h", doc! { "create": "pulse", "timeseries": { "timeField": "t" } })
            .await?;
        let since = self.0.stored().await?;
        self.0
            .run(
                "h",
                doc! { "insert": "pulse", "documents": [{ "t": bson::DateTime::now() }] },
            )
            .await?;
        let until = self.0.stored().await?;

        let undone = self
            .run(&format!("undo default --ns h.pulse --since {since} --until {until}"))
            .await?;
        says(&undone, 12, &["it is a time series", "--ns-include h.pulse --to-dir"])
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_encrypting_client_finds_every_document_whatever_was_selected() -> Result<()> {
    let case = Case::on("8.0").await?;
    let mut add = format!(
        "deployment add default --uri {} --ns-include filtered.patients --ns-include vault.keys",
        case.source.uri()
    );
    add.extend(('a'..='i').map(|db| format!(" --ns-include {db}.*")));
    says(&case.headwater.run(add.split(' ')).await?, 0, &[])?;
    until_complete(&case.headwater).await?;

    let clinics = Clinics(case);
    let outcomes = [
        clinics.an_exclusion_spares_the_state().await,
        clinics.the_state_is_not_written_alone().await,
        clinics.an_unfinished_compaction_comes_along("c").await,
        clinics.an_unfinished_compaction_comes_along("filtered").await,
        clinics.a_replacement_takes_the_old_state_away().await,
        clinics.state_without_its_owner_replaces_none_that_has_one().await,
        clinics.the_advice_about_rules_works().await,
        clinics.an_undo_leaves_the_parts_together().await,
        clinics.deleted_documents_return_after_a_compaction().await,
        clinics.open_rejects_an_encrypted_query().await,
        clinics.the_name_of_a_series_selects_its_buckets().await,
    ];
    let errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
    let errors = Vec::from_iter(errors.map(|error| format!("- {error:#}")));
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}
