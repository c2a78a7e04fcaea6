//! The certificate authorities that this machine trusts, for servers whose connection string names none. The driver
//! takes a file. Without one it would use its built-in list, which never has a company's own authority.

use std::io::Write;
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::sync::Mutex;

use pem::Pem;

/// The machine's authorities in one PEM file: those of `SSL_CERT_FILE` and `SSL_CERT_DIR`, or the file of its
/// distribution. `None` if there is none, as in small containers.
pub fn file() -> Option<PathBuf> {
    match std::env::var_os("SSL_CERT_DIR") {
        Some(directories) if !directories.is_empty() => write_bundle().or_else(|| openssl_probe::probe().cert_file),
        _ => openssl_probe::probe().cert_file,
    }
}

/// Combines the certificates of several files in an unnamed temporary file, which disappears with the process.
fn write_bundle() -> Option<PathBuf> {
    // Earlier files stay open, since a client that is being created may be about to read one.
    static BUNDLES: Mutex<Vec<(String, std::fs::File)>> = Mutex::new(Vec::new());

    let found = rustls_native_certs::load_native_certs();
    let pems = found.certs.iter().map(|cert| Pem::new("CERTIFICATE", cert.as_ref()));
    let text = pem::encode_many(&Vec::from_iter(pems));

    let mut bundles = BUNDLES.lock().ok()?;
    if !text.is_empty() && bundles.last().is_none_or(|(known, _)| *known != text) {
        for error in found.errors {
            tracing::warn!(%error, "a certificate of SSL_CERT_DIR or SSL_CERT_FILE cannot be read and is ignored");
        }
        let mut file = tempfile::tempfile().ok()?;
        file.write_all(text.as_bytes()).ok()?;
        bundles.push((text, file));
    }

    let (_, file) = bundles.last()?;
    let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
    // Only Linux has such paths.
    path.exists().then_some(path)
}
