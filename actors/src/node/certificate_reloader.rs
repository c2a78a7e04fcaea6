//! The actor that takes a renewed TLS certificate into use.

use std::sync::Arc;
use std::time::Duration;

use headwater_daemon_context::work::{NextStep, Work, WorkError};
use headwater_host::Host;
use headwater_host::real::TlsAcceptor;

use crate::tree::{ActorSlot, Role, Supervised};

/// Two files are cheap to read, and a certificate that has expired must be replaced quickly.
const RELOAD_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct CertificateReloader {
    host: Host,
    tls: TlsAcceptor,
}

impl Supervised for CertificateReloader {
    const NAME: &'static str = "certificate reloader";
    const ROLE: Role = Role::Auxiliary;
    const FIRST_STEP_AFTER: Duration = RELOAD_EVERY;
    type Args = (Host, TlsAcceptor);
    type Shared = ();

    async fn build((host, tls): Self::Args, _: &Arc<ActorSlot>) -> Result<Self, WorkError> {
        Ok(CertificateReloader { host, tls })
    }
}

impl Work for CertificateReloader {
    async fn step(&mut self) -> Result<NextStep, WorkError> {
        // In a blocking task, since a file system on the network may take long.
        let tls = self.tls.clone();
        Ok(match self.host.blocking(move || tls.reload_if_changed()).await {
            Ok(_) => NextStep::After(RELOAD_EVERY),
            Err(error) => NextStep::Retry(RELOAD_EVERY, format!("still using the previous certificate: {error}")),
        })
    }
}
