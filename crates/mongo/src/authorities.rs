//! The certificate authorities that this machine trusts, for servers whose connection string names none. The driver
//! takes a file. Without one it would use its built-in list, which never has a company's own authority.

use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::OnceLock;

use pem::Pem;

/// The machine's authorities in one PEM file: those of `SSL_CERT_FILE` and `SSL_CERT_DIR`, or the file of its
/// distribution. `None` if there is none, as in small containers.
pub fn file() -> Option<PathBuf> {
    match std::env::var_os("SSL_CERT_DIR") {
        Some(folders) if !folders.is_empty() => gathered().or_else(|| openssl_probe::probe().cert_file),
        _ => openssl_probe::probe().cert_file,
    }
}

/// Combines the certificates of several files in an unnamed temporary file, which disappears with the process.
fn gathered() -> Option<PathBuf> {
    static GATHERED: OnceLock<Option<std::fs::File>> = OnceLock::new();
    let file = GATHERED.get_or_init(|| {
        let found = rustls_native_certs::load_native_certs();
        for error in found.errors {
            tracing::warn!(%error, "a certificate of SSL_CERT_DIR or SSL_CERT_FILE cannot be read and is ignored");
        }
        let pems: Vec<Pem> = found
            .certs
            .iter()
            .map(|cert| Pem::new("CERTIFICATE", cert.as_ref()))
            .collect();
        let mut file = tempfile::tempfile().ok().filter(|_| !pems.is_empty())?;
        file.write_all(pem::encode_many(&pems).as_bytes()).ok()?;
        Some(file)
    });
    let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_ref()?.as_raw_fd()));
    // Only Linux has such paths.
    path.exists().then_some(path)
}
