//! `promote --as-is`: the command promotes a target by itself, without a daemon or a store.

use headwater_client::exit::Exit;
use headwater_client::failure::{CommandError, Outcome};
use headwater_follow::as_is::{self, AsIs};
use headwater_host::Host;
use headwater_model::redact;
use headwater_protocol::admin::Position;
use headwater_protocol::error::RequestError;
use serde::Serialize;

use super::Promote;
use crate::cli::commands::past::printable;
use crate::confirm;
use crate::output::{self, Format, pairs};
use crate::restore_point::position;

/// The plan or the result.
#[derive(Serialize)]
struct View {
    /// The connection string, without its password.
    target: String,
    at: Position,
    promoted: bool,
    left_out: Vec<String>,
}

impl Promote {
    /// Runs the command with `--as-is`.
    pub async fn run_as_is(self, format: Format) -> Outcome {
        let (Some(name), Some(uri)) = (&self.name, self.target_uri()?) else {
            let error = CommandError::new(Exit::Usage, "--as-is asks no daemon for the target");
            return Err(error.help("add --to-uri or --to-uri-file"));
        };
        let host = Host::real().map_err(|error| CommandError::new(Exit::Failed, error.to_string()))?;
        let view = |AsIs { at, left_out }: AsIs, promoted: bool| View {
            target: redact::uri(&uri),
            at: at.into(),
            promoted,
            left_out,
        };

        if self.dry_run || !self.yes {
            let plan = view(as_is::plan(&host, name, &uri).await.map_err(RequestError::from)?, false);
            if self.dry_run {
                return format.print(&plan, text);
            }
            if format == Format::Table {
                output::remark(&text(&plan));
            }

            let hosts = redact::hosts(&uri);
            let about = format!("This makes {hosts} an ordinary database, which can never follow {name} again.");
            confirm::typed(&about, &hosts, false)?;
        }

        let done = view(
            as_is::promote(&host, name, &uri).await.map_err(RequestError::from)?,
            true,
        );
        format.print(&done, text)?;
        if done.left_out.is_empty() {
            return Ok(());
        }
        let error = CommandError::new(
            Exit::Incomplete,
            "the target is promoted, but lacks the parts that are listed above",
        );
        Err(error.help(format!(
            "if any store or copy is left, `headwater restore {name} --at latest --skip-collections --all-users --with-settings \
             --store STORE --to-uri URI` adds its accounts and settings"
        )))
    }
}

fn text(view: &View) -> String {
    let mut facts = vec![("promote", view.target.clone()), ("at", position(view.at))];
    facts.extend(view.left_out.iter().map(|line| ("left out", printable(line))));
    if !view.promoted {
        return pairs(&facts);
    }
    format!(
        "{}\n\nPromoted {} as of {}. It lacks any later write of the source, and is not backed up yet.",
        pairs(&facts).trim_end(),
        view.target,
        position(view.at)
    )
}
