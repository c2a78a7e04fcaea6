//! Connects to the source that an order names, for a stream or a probe.

use std::sync::Arc;
use std::time::Duration;

use crate::context::StreamError;
use crate::orders::{AgentReports, StreamOrder};
use crate::repeats::repeated;
use crate::sharding;
use crate::source::{Connect, Hello, Member, Source, SourceError, outsider};

/// Finds one replica set, or a mongos.
pub(crate) struct SourceFinder {
    connect: Arc<dyn Connect>,
    /// The limit of each command.
    timeout: Duration,
    reports: AgentReports,
    order: StreamOrder,
    /// Whether the source was last found by its seeds (its last known members), and not by the connection string.
    prefers_seeds: bool,
}

impl SourceFinder {
    pub fn new(connect: Arc<dyn Connect>, timeout: Duration, reports: AgentReports, order: StreamOrder) -> Self {
        SourceFinder {
            connect,
            timeout,
            reports,
            order,
            prefers_seeds: false,
        }
    }

    pub fn order(&self) -> &StreamOrder {
        &self.order
    }

    /// The source, and a server to read from. An error is explained for the user.
    pub async fn find(&mut self) -> Result<(Source, Member, Hello), StreamError> {
        let error = match self.connect().await {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };
        match &self.order.member {
            Some(member) => Err(sharding::member_error(member, error).into()),
            None => Err(outsider::explain(error, &*self.connect, &self.order.uri, self.timeout).await),
        }
    }

    /// Connects by the connection string. If that leads to no member any more, the members that were last seen are tried.
    async fn connect(&mut self) -> Result<(Source, Member, Hello), SourceError> {
        let connect = self.connect.clone();
        let timeout = self.timeout;
        let connect_to = async |uri: &str| {
            let source = Source::connect(&*connect, uri, timeout).await?;
            let (node, hello) = source.reader().await?;
            Ok((source, node, hello))
        };

        let seeds = self.reports.uri_of_seeds(&self.order);
        let prefers_seeds = std::mem::take(&mut self.prefers_seeds);
        if prefers_seeds
            && let Some(seeds) = &seeds
            && let Ok(found) = connect_to(seeds).await
        {
            self.prefers_seeds = true;
            return Ok(found);
        }

        let by_uri = connect_to(&self.order.uri).await;
        let is_lost = match &by_uri {
            Ok((_, _, hello)) => {
                let is_data_member = hello.set.is_some() && (hello.primary || hello.secondary);
                !hello.router && !is_data_member
            }
            Err(error) => matches!(error, SourceError::Lost(_)),
        };
        if is_lost
            && let Some(seeds) = seeds
            && let Ok(found) = connect_to(&seeds).await
        {
            repeated!(warn, &self.order.deployment,
                deployment = %self.order.deployment,
                "the connection string leads to no member, so those that were last seen are read: update it with \
                 `headwater deployment update {} --uri URI`",
                self.order.deployment
            );
            self.prefers_seeds = true;
            return Ok(found);
        }
        by_uri
    }
}
