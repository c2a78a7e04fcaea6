//! The channels that notify people of alerts. Each has its own file: a pure function makes the message, and a thin layer
//! sends it. The actor `AlertMonitor` decides when something is sent, and repeated. Begin with [`channels()`].

mod email;
mod http;
mod json;
mod pager_duty;
mod slack;
mod teams;
#[cfg(test)]
mod tests;
mod text;

use std::sync::Arc;

use headwater_config::channels;
use headwater_daemon_context::channels::{Channel, Channels, Heartbeat};
use headwater_host::Host;
use headwater_host::real::Authorities;

use email::Email;
use http::Endpoint;
use json::Json;
use pager_duty::PagerDuty;
use slack::Slack;
use teams::Teams;

/// Creates every configured channel; none connects yet.
///
/// The `authorities` are trusted besides those of the system. `own_name` is the name of this
/// machine, with which mail servers are greeted.
pub fn channels(
    settings: &channels::Channels,
    authorities: &Authorities,
    own_name: &str,
    host: &Host,
) -> anyhow::Result<Channels> {
    let endpoint = |setting, url| Endpoint::new(setting, url, settings.proxy.as_ref(), authorities);
    let mut found: Vec<Arc<dyn Channel>> = Vec::new();
    if let Some(webhook) = &settings.webhook {
        let endpoint = endpoint("alerts.webhook", &webhook.url)?.with_header(webhook.header.as_ref())?;
        found.push(Arc::new(Json(endpoint)));
    }
    if let Some(url) = &settings.slack {
        found.push(Arc::new(Slack(endpoint("alerts.slack", url)?)));
    }
    if let Some(url) = &settings.teams {
        found.push(Arc::new(Teams(endpoint("alerts.teams", url)?)));
    }
    if let Some(pager_duty) = &settings.pager_duty {
        found.push(Arc::new(PagerDuty {
            endpoint: endpoint("alerts.pagerDutyUrl", &pager_duty.url)?,
            key: pager_duty.key.clone(),
        }));
    }
    if let Some(email) = &settings.email {
        for recipient in Email::for_recipients(email, authorities, own_name, &host.clock)? {
            found.push(Arc::new(recipient));
        }
    }

    let heartbeat = settings
        .heartbeat
        .as_ref()
        .map(|url| endpoint("alerts.heartbeat", url))
        .transpose()?;
    let heartbeat = heartbeat.map(|endpoint| -> Heartbeat {
        Arc::new(move || {
            Box::pin(endpoint.post(&serde_json::json!({}), |answer| {
                format!("it answered {}", answer.status)
            }))
        })
    });
    Ok(Channels { all: found, heartbeat })
}
