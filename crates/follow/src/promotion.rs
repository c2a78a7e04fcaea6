//! Makes a target an ordinary database. Every part can be repeated, and the mark goes last.
//!
//! In the phase `Promoting`, the target moves to the goal and may be read back, and the source may be asked again. Until then the
//! promotion can be *withdrawn*, and the target goes on following. In `Completing`, it gets what a follower holds
//! back, such as expiry and accounts. Documents may then expire, so a repeated promotion neither moves nor verifies it again.

use futures::FutureExt;
use futures::future::BoxFuture;
use headwater_model::Ts;
use headwater_model::readable::some_of;
use headwater_point_in_time::census::{self, Census};
use headwater_point_in_time::naming::{Item, Kind};
use headwater_point_in_time::source::PointInTimeCollection;
use headwater_protocol::read_back::{CollectionReadBack, ReadBackReport, ReadBackVerdict};
use headwater_restorable::Subject;
use headwater_restore::load::Loaded;
use headwater_restore::read_back::{self, Caveat, Findings, SentDocuments};
use headwater_restore_jobs::report_validators;
use tokio::time::Instant;

use crate::error::FollowError;
use crate::follower::Follower;
use crate::mark::{Mark, Phase};
use crate::owned::{Owned, State};
use crate::point::{Measured, Point};
use crate::standby::{Update, Verdict};
use crate::step::concurrently;
use crate::{later_writes, loading, withheld};

/// The result of a promotion.
#[derive(Clone, Debug)]
pub struct Promoted {
    /// The point in time of the target. It is the goal, unless an interrupted promotion had settled on another.
    pub at: Ts,
    /// `false` if the verification has found a difference. The next promotion then loads those collections again.
    pub is_promoted: bool,
    /// How the target differs from the source, each as `what: why`.
    pub left_out: Vec<String>,
    /// What else users should know.
    pub remarks: Vec<String>,
    /// What was read back.
    pub verification: Option<ReadBackReport>,
    /// Why the promotion was withdrawn.
    pub withdrawal: Option<String>,
}

/// The backup after it has caught up with the source, with its newest point in time; or why the source has not confirmed that.
pub type Confirmation<'a> = BoxFuture<'a, Result<(Subject, Ts), String>>;

impl Follower {
    /// Brings the target to `goal`, and completes it. The caller records the result, and then removes the mark. A
    /// `confirmation` is awaited at the last moment at which the promotion can be withdrawn.
    pub async fn promote(
        &mut self,
        subject: &Subject,
        goal: Ts,
        verify: bool,
        confirmation: Option<Confirmation<'_>>,
    ) -> Result<Promoted, FollowError> {
        if self.mark().phase != Phase::Completing {
            self.enter(Phase::Promoting, None).await?;
            // Even a step of no length finds the collections that are missing or condemned.
            self.finish_or_begin_step(subject, goal, None).boxed().await?;
            while self.at() != Some(goal) {
                self.finish_or_begin_step(subject, goal, None).boxed().await?;
            }
        }
        let point = self.take_point(subject).boxed().await?;
        let at = point.position.ts;

        if self.mark().phase != Phase::Completing {
            let verification = if verify {
                Some(self.verify(&point).boxed().await?)
            } else {
                None
            };
            if verification
                .as_ref()
                .is_some_and(|report| report.verdict == ReadBackVerdict::Differs)
            {
                let remark = "the target is not promoted; the same command loads the collections that differ again";
                return Ok(Promoted {
                    at,
                    is_promoted: false,
                    left_out: self.left_out(),
                    remarks: vec![remark.to_owned()],
                    verification,
                    withdrawal: None,
                });
            }
            if let Some(confirmation) = confirmation
                && let Some(reason) = self.objection_of_source(&point, confirmation).boxed().await?
            {
                return self.withdraw(reason).await;
            }
            self.enter(Phase::Completing, verification).await?;
        }

        let Loaded {
            mut left_out, remarks, ..
        } = self.complete(&point).boxed().await?;
        let verification = self.mark().verification.clone();
        if at != goal {
            left_out.push(format!(
                "the point in time {goal}: an earlier promotion had switched expiry on at {at}, where the target stays"
            ));
        }
        if verify && verification.is_none() {
            left_out.push("the verification: an interrupted promotion without it had switched expiry on".to_owned());
        }

        if self.mark().blocks_writes {
            self.target.allow_writes().await?;
        }
        Ok(Promoted {
            at,
            is_promoted: true,
            left_out,
            remarks,
            verification,
            withdrawal: None,
        })
    }

    /// Why the target at `point` is not the successor of the source.
    async fn objection_of_source(
        &self,
        point: &Point,
        confirmation: Confirmation<'_>,
    ) -> Result<Option<String>, FollowError> {
        self.watcher.doing("asking the source for later writes");
        let (subject, latest) = match confirmation.await {
            Ok(confirmed) => confirmed,
            Err(why) => return Ok(Some(format!("{why}. If the source is gone, add --source-lost"))),
        };

        let at = point.position.ts;
        let mut end = self.points(&subject).towards(Some(point), latest).boxed().await?;
        while end.position.ts < latest {
            end = self.points(&subject).towards(Some(&end), latest).boxed().await?;
        }
        if point.position.is_of_other_incarnation(&end.position) {
            return Ok(Some(format!(
                "the source was resynced after {at}. Run the same command again"
            )));
        }

        let written = later_writes::between(&subject, point, &end).await?;
        Ok((!written.is_empty()).then(|| {
            format!(
                "the source has taken writes after {at}, in {}. Stop the applications, and run the same command again. To \
                 promote without those writes, name the point in time with `--at {at}`",
                some_of(written.iter(), written.len())
            )
        }))
    }

    /// Ends a promotion that has not begun to complete the target, which can then follow again.
    pub async fn withdraw(&mut self, reason: String) -> Result<Promoted, FollowError> {
        self.enter(Phase::Following, None).await?;
        Ok(Promoted {
            at: self.at().unwrap_or_default(),
            is_promoted: false,
            left_out: self.left_out(),
            remarks: Vec::new(),
            verification: None,
            withdrawal: Some(reason),
        })
    }

    async fn enter(&mut self, phase: Phase, verification: Option<ReadBackReport>) -> Result<(), FollowError> {
        let mark = Some(Mark {
            phase,
            verification,
            ..self.mark().clone()
        });
        self.ledger
            .save(
                &self.target,
                Update {
                    mark,
                    ..Update::default()
                },
            )
            .await
    }

    async fn take_point(&mut self, subject: &Subject) -> Result<Point, FollowError> {
        if self.point.is_none()
            && let Some(at) = &self.ledger.mark.at
        {
            self.point = self.points(subject).reopen(at, None).await?;
        }
        let message = "an interrupted promotion has settled on a point in time that this store lacks; use the \
                       store with which it began";
        self.point.take().ok_or_else(|| FollowError::Backup(message.to_owned()))
    }

    /// Reads every document back, and condemns the collections that differ.
    async fn verify(&mut self, point: &Point) -> Result<ReadBackReport, FollowError> {
        self.watcher.doing("verifying");
        let began = Instant::now();
        let mut reading = Vec::new();
        for (name, followed) in &point.followed {
            if let Some(data) = &followed.item.data
                && self.ledger.owned[name].is_current()
            {
                reading.push(self.read_back(point, &followed.item, data).boxed());
            }
        }

        let mut findings = Findings::default();
        let mut update = Update::default();
        let mut uncounted = Vec::new();
        for (owned, found, census) in concurrently(reading).await? {
            if census == Census::Uncounted {
                uncounted.push(found.name());
            }
            update.owned.push(owned);
            findings.collections.push(found);
        }
        findings.collections.sort_by(|a, b| a.namespace.cmp(&b.namespace));
        findings.versions.insert(self.target.version().to_owned());
        findings.read_ms = began.elapsed().as_millis() as u64;
        findings.unchecked = self.outdated_collections();
        uncounted.sort();
        findings.unchecked.extend(Caveat::Uncounted.line(&uncounted));

        self.ledger.save(&self.target, update).await?;
        Ok(read_back::shortened(findings.report()))
    }

    async fn read_back(
        &self,
        point: &Point,
        item: &Item,
        data: &PointInTimeCollection,
    ) -> Result<(Owned, CollectionReadBack, Census), FollowError> {
        let Measured {
            digest, passed_over, ..
        } = point.measure(data).await?;
        let census = census::compare(&*point.source, data, digest.content.documents, passed_over).await?;

        let collection = self.target.plan_of(item).data;
        let documents = SentDocuments::Of(&*point.source, data.uuid);
        let difference = read_back::compare(&self.target.guarded, &collection, digest, Some(documents)).await?;

        let mut owned = self.ledger.owned[&item.to].clone();
        if difference.is_some() {
            owned.state = State::Condemned;
        }
        let found = CollectionReadBack {
            namespace: item.to.to_string(),
            member: None,
            documents: digest.content.documents,
            difference,
        };
        Ok((owned, found, census))
    }

    /// A line for each collection that the backup has stopped showing.
    fn outdated_collections(&self) -> Vec<String> {
        let kept = self.ledger.owned.values().filter(|owned| owned.state == State::Kept);
        kept.flat_map(Owned::omissions).collect()
    }

    /// Adds what a follower holds back, and reconciles the target with the plan of a restore.
    async fn complete(&self, point: &Point) -> Result<Loaded, FollowError> {
        self.watcher.doing("completing the definitions");
        let databases = point.followed.keys().map(|name| name.db.as_str());
        let catalog = self.target.guarded.catalog(databases.collect()).await?;
        let is_complete = |item: &Item, entry: &Owned| {
            let identity = entry.identity.as_deref().unwrap_or_default();
            entry.is_current()
                && entry.left_out.is_empty()
                && catalog.has_complete(item, identity, self.target.features)
        };

        let mut complete = Vec::new();
        let mut owned = Vec::new();
        let mut index_changes = Vec::new();
        for item in &point.chosen.items {
            let Some(entry) = self.ledger.owned.get(&item.to) else {
                continue;
            };
            if is_complete(item, entry) {
                complete.push(item.to.clone());
                continue;
            }

            let mut entry = entry.clone();
            if entry.is_current() {
                self.target.bind(&entry);
                index_changes.push(self.restore_index_options(item).boxed());
                // An index may have differed only by what was withheld, so the loader judges each again.
                let indexes = item.data.iter().flat_map(|data| data.indexes.iter());
                for index in indexes.filter_map(|index| index.get_str("name").ok()) {
                    entry.forget_omission_of(index);
                }
            }
            owned.push(entry);
        }
        concurrently(index_changes).await?;

        let mut loaded = loading::complete(&self.target, point, &point.chosen, &mut owned, &complete).await?;
        loaded.left_out.extend(self.outdated_collections());
        if let Some(ruled) = &point.ruled {
            report_validators(&ruled.rules, &self.target.guarded, &mut loaded).await?;
        }
        Ok(loaded)
    }

    /// Gives indexes their expiry and `prepareUnique`. One that cannot change in place is dropped, so that the loader builds it.
    async fn restore_index_options(&self, item: &Item) -> Result<(), FollowError> {
        for index in self.target.plan_of(item).indexes {
            for change in Vec::from_iter(withheld::index_changes(&index)) {
                // The index of a series also stores its definition as the user wrote it, which `collMod` leaves behind.
                if item.kind == Kind::TimeSeries || self.target.modify(&item.to, change).await? != Verdict::Accepted {
                    let name = index.get("name").cloned().unwrap_or_default();
                    self.target.drop_index(&item.to, name).await?;
                }
            }
        }
        Ok(())
    }
}
