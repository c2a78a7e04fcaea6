//! The actor that takes a renewed TLS certificate into use.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Context};
use headwater_host::Host;
use headwater_host::real::TlsAcceptor;
use headwater_node::work::{Fault, NextStep, Work};

use crate::tree::{Place, Role, Steps, Supervised};

/// Two files are cheap to read, and a certificate that has expired must be replaced quickly.
const RELOAD_EVERY: Duration = Duration::from_secs(5);

pub(crate) struct CertificateReloader(Steps<Reload>);

impl Actor for CertificateReloader {
    type Context = Context<Self>;
}

impl Supervised for CertificateReloader {
    const NAME: &'static str = "certificate reloader";
    const ROLE: Role = Role::Auxiliary;
    const FIRST_STEP_AFTER: Duration = RELOAD_EVERY;
    type Given = (Host, TlsAcceptor);
    type Work = Reload;

    async fn build((host, tls): Self::Given, place: &Arc<Place>) -> Result<Self, Fault> {
        Ok(CertificateReloader(Steps::new(Reload(host, tls), place)))
    }

    fn steps(&mut self) -> &mut Steps<Reload> {
        &mut self.0
    }
}

pub(crate) struct Reload(Host, TlsAcceptor);

impl Work for Reload {
    async fn step(&mut self) -> Result<NextStep, Fault> {
        // In a blocking task, since a file system on the network may take long.
        let tls = self.1.clone();
        Ok(match self.0.blocking(move || tls.reload_if_changed()).await {
            Ok(_) => NextStep::After(RELOAD_EVERY),
            Err(error) => NextStep::Retry(RELOAD_EVERY, format!("still using the previous certificate: {error}")),
        })
    }
}
