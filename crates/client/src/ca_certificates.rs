//! Which certificates a client trusts: those of the system's authorities, or of those in a file.

use std::path::Path;

use headwater_host::Host;
use headwater_host::real::{Authorities, read_pem};
use reqwest::{Certificate, ClientBuilder};

use crate::exit::Exit;
use crate::failure::{CommandError, Outcome, file_error};

/// The PEM text of a CA file; `None` stands for the system's authorities.
pub fn read(ca_file: Option<&Path>) -> Outcome<Option<Vec<u8>>> {
    ca_file.map(read_file).transpose()
}

/// Like [`read`], for a process that outlives the renewal of its authorities.
pub fn watch(ca_file: Option<&Path>, host: &Host) -> Outcome<Authorities> {
    Authorities::watch(ca_file, host.blocking.clone(), read_file)
}

fn read_file(path: &Path) -> Outcome<Vec<u8>> {
    let pem = read_pem(path).map_err(|error| file_error("read", path, &error))?;
    match Certificate::from_pem_bundle(&pem) {
        Ok(found) if !found.is_empty() => Ok(pem),
        _ => {
            let message = format!("{} contains no PEM certificates", path.display());
            Err(CommandError::new(Exit::Usage, message))
        }
    }
}

/// Lets a client trust only these CA certificates, or the system's. A client for plain HTTP loads none, since a machine may
/// lack them.
pub fn with_ca(builder: ClientBuilder, secured: bool, pem: Option<&[u8]>) -> reqwest::Result<ClientBuilder> {
    match (secured, pem) {
        (false, _) => Ok(builder.tls_certs_only([])),
        (true, None) => Ok(builder),
        (true, Some(pem)) => Ok(builder.tls_certs_only(Certificate::from_pem_bundle(pem)?)),
    }
}

/// Lets a client trust these CA certificates besides the system's: for services that are not part of the cluster.
pub fn with_extra_ca(builder: ClientBuilder, secured: bool, pem: Option<&[u8]>) -> reqwest::Result<ClientBuilder> {
    match (secured, pem) {
        (true, Some(pem)) => Ok(builder.tls_certs_merge(Certificate::from_pem_bundle(pem)?)),
        _ => with_ca(builder, secured, None),
    }
}

/// Whether an address uses TLS.
pub fn is_secured(url: &str) -> bool {
    url.starts_with("https://")
}
