//! Answers a search for changes.

use headwater_past::runs::Runs;
use headwater_past::{Lines, search};
use headwater_protocol::error::RequestError;
use headwater_protocol::past::{ChangesRequest, PastLine};

use crate::backup::without_sets;
use crate::reading::Reading;

/// How far back `changes` searches by default. Its cost grows with the oplog, and users look for a recent mistake.
const RECENT_SECONDS: u32 = 3600;

impl Reading {
    /// Sends the rows and the incidents that a request asks for.
    pub async fn changes(&self, request: &ChangesRequest, runs: &Runs, out: &Lines) -> Result<(), RequestError> {
        let (window, coverage) = self
            .window(request.since.as_ref(), request.until.as_ref(), RECENT_SECONDS)
            .await?;
        let found = search::changes(self, &without_sets(window), request, runs, out).await?;

        let mut lines = coverage.lines();
        lines.extend(found.example.map(PastLine::Difference));
        lines.extend(found.incidents.into_iter().map(Box::new).map(PastLine::Incident));
        lines.extend(found.rows.into_iter().map(Box::new).map(PastLine::Burst));
        if found.left_out > 0 {
            let count = found.left_out;
            lines.push(PastLine::Remark(format!(
                "smaller bursts are left out: {count}; raise --limit to see them"
            )));
        }

        for line in lines {
            out.send(line).await?;
        }
        Ok(())
    }
}
