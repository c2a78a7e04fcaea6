//! `headwater store reclaim`: continues with a store that was set back, or takes a copy back from another cluster.

use clap::Args;
use headwater_client::client::Client;
use headwater_client::failure::Outcome;
use headwater_protocol::copies::{ReclaimRequest, Reclaimed};

use crate::confirm;
use crate::output::Format;

/// Continue with a store as it is now.
///
/// The alerts history_differs and copy_behind say when this is needed. The first store is then checked for missing backups,
/// and a copy gets what it lacks.
#[derive(Debug, Args)]
#[command(before_help = "Examples:
  headwater store reclaim
  headwater store reclaim --copy vault\n")]
pub struct Reclaim {
    /// Second copy, by its name in store.copies [default: the first store]
    #[arg(long, value_name = "NAME")]
    copy: Option<String>,
    /// Take the copy even if another cluster still writes to it
    #[arg(long, requires = "copy")]
    force: bool,
    /// Skip the confirmation; there is no prompt without a terminal
    #[arg(short, long)]
    yes: bool,
}

impl Reclaim {
    pub async fn run(self, client: &Client, format: Format) -> Outcome {
        if let Some(copy) = &self.copy
            && self.force
        {
            let about = format!("Any other cluster that writes to the copy {copy} will be locked out of it.");
            confirm::if_interactive(&about, copy, self.yes, format)?;
        }

        let request = ReclaimRequest {
            copy: self.copy,
            force: self.force,
        };
        let done: Reclaimed = client.post("/api/v1/store/reclaim", &request).await?;
        format.print(&done, |done| match (done.changed, &request.copy) {
            (false, _) => "That store shares its history with the control state, so nothing was changed.".to_owned(),
            (true, Some(name)) => format!(
                "This cluster writes copy {name} again, and checks it for missing backups.\nnext: headwater status"
            ),
            (true, None) => {
                "The cluster continues with this store, and checks it for missing backups. The oplog of a second copy \
                 continues with the next snapshot.\nnext: headwater status"
                    .to_owned()
            }
        })
    }
}
