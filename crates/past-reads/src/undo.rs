//! Finds the times of an undo, and the oplog of every member from then up to the present.

use headwater_model::Ts;
use headwater_past::Lines;
use headwater_past::undo::{Intent, UndoPlan, broken};
use headwater_protocol::admin::At;
use headwater_protocol::error::RequestError;

use crate::backup::without_sets;
use crate::reading::Reading;
use crate::search::Window;

impl Reading {
    /// Plans an undo. The subject must have the source's last write.
    pub async fn plan_undo(
        &self,
        intent: &Intent,
        since: &At,
        until: &At,
        out: &Lines,
    ) -> Result<UndoPlan, RequestError> {
        let end = self.subject.latest().await?;
        let mut remarks = Vec::new();
        let since = self.begin_at(since, end, &mut remarks).await?;
        let until = self.end_at(until, end, &mut remarks).await?.min(end);
        for remark in remarks {
            out.warn(remark).await?;
        }

        if since > until {
            return Err(RequestError::invalid(
                "--since is later than --until, or in the future; choose an earlier one",
            ));
        }
        self.despite_grooms(|| Box::pin(self.plan_between(intent, since, until, end, out)))
            .await
    }

    async fn plan_between(
        &self,
        intent: &Intent,
        since: Ts,
        until: Ts,
        end: Ts,
        out: &Lines,
    ) -> Result<UndoPlan, RequestError> {
        let window = self.unbroken_window(since).await?;
        UndoPlan::read(self, &without_sets(window), intent, since, until, end, out).await
    }

    /// The window from `since` on, which must have at most one stretch for each member. It reaches to that member's last entry,
    /// since a transaction commits before its entries are written.
    async fn unbroken_window(&self, since: Ts) -> Result<Window<'_>, RequestError> {
        let (window, coverage) = self.window(Some(&At::Position(since.into())), None, 0).await?;
        if coverage.from > since {
            return Err(broken(&format!("the stored oplog begins at {}", coverage.from)));
        }
        if let Some(gap) = coverage.gaps.first() {
            return Err(broken(gap));
        }

        for (set, stretches) in &window {
            if let Some(second) = stretches.get(1) {
                let at = second.start.until;
                return Err(broken(&format!(
                    "the backup of {} was repaired or synced again at {at}",
                    set.id
                )));
            }
        }
        Ok(window)
    }
}
