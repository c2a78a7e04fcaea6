//! TLS: its cryptography in this process, and the certificate of a listening service.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpStream;

/// An accepted TLS connection.
pub type Secured = tokio_rustls::server::TlsStream<TcpStream>;

/// Makes AWS-LC the cryptography of every TLS connection of this process. Call it before an HTTP client is built:
/// clients take the provider from the process's default. Calling it again changes nothing.
pub fn use_aws_lc() {
    // An error means that a provider is set already: by an earlier call, or by a program that embeds this one, whose
    // choice then counts.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

/// Why a certificate or key cannot be used. Never quotes the files.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file that cannot be read.
    #[error("cannot read {path}: {error}", path = path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        error: io::Error,
    },
    /// A file without a certificate or key.
    #[error("{path} does not contain {wanted} in PEM", path = path.display())]
    Empty {
        /// The file.
        path: PathBuf,
        /// What it should contain.
        wanted: &'static str,
    },
    /// Certificate and key do not belong together, or cannot be used.
    #[error("the certificate of {path} cannot be used with its key: {reason}", path = path.display())]
    Unfit {
        /// The file with the certificate.
        path: PathBuf,
        /// Why.
        reason: String,
    },
}

/// Accepts TLS connections. Certificate and key are loaded again when their files change. Cheap to clone.
#[derive(Clone)]
pub struct TlsAcceptor(Arc<Inner>);

struct Inner {
    cert: PathBuf,
    key: PathBuf,
    current: Mutex<Loaded>,
}

#[derive(Clone)]
struct Loaded {
    pems: Pems,
    config: Arc<ServerConfig>,
}

/// The contents of both files.
#[derive(Clone, PartialEq)]
struct Pems {
    cert: Vec<u8>,
    key: Vec<u8>,
}

impl Pems {
    fn read(cert: &Path, key: &Path) -> Result<Pems, TlsError> {
        Ok(Pems {
            cert: read(cert)?,
            key: read(key)?,
        })
    }
}

impl fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsAcceptor")
            .field("cert", &self.0.cert)
            .finish_non_exhaustive()
    }
}

impl TlsAcceptor {
    /// Reads certificate chain and key, both PEM.
    pub fn open(cert: &Path, key: &Path) -> Result<Self, TlsError> {
        let pems = Pems::read(cert, key)?;
        let config = config(cert, key, &pems)?;
        Ok(TlsAcceptor(Arc::new(Inner {
            cert: cert.to_owned(),
            key: key.to_owned(),
            current: Mutex::new(Loaded { pems, config }),
        })))
    }

    /// Does the TLS handshake on a connection.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<Secured> {
        let config = self.current().config;
        tokio_rustls::TlsAcceptor::from(config).accept(stream).await
    }

    /// Loads the files if they changed, and returns whether they did. An unusable pair changes nothing: while certificate and
    /// key are being replaced, one is there before the other. The files are small, so reading them is not worth a thread.
    pub fn reload_if_changed(&self) -> Result<bool, TlsError> {
        let pems = Pems::read(&self.0.cert, &self.0.key)?;
        if pems == self.current().pems {
            return Ok(false);
        }

        let config = config(&self.0.cert, &self.0.key, &pems)?;
        *self.0.current.lock() = Loaded { pems, config };
        tracing::info!(cert = %self.0.cert.display(), "using a new certificate");
        Ok(true)
    }

    fn current(&self) -> Loaded {
        self.0.current.lock().clone()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    super::read_pem(path).map_err(|error| TlsError::Read {
        path: path.to_owned(),
        error,
    })
}

fn config(cert: &Path, key: &Path, pems: &Pems) -> Result<Arc<ServerConfig>, TlsError> {
    let empty = |path: &Path, wanted| TlsError::Empty {
        path: path.to_owned(),
        wanted,
    };
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(&pems.cert)
        .collect::<Result<_, _>>()
        .map_err(|_| empty(cert, "certificates"))?;
    if chain.is_empty() {
        return Err(empty(cert, "certificates"));
    }
    let secret = PrivateKeyDer::from_pem_slice(&pems.key).map_err(|_| empty(key, "a private key"))?;

    let unfit = |error: rustls::Error| TlsError::Unfit {
        path: cert.to_owned(),
        reason: error.to_string(),
    };
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(unfit)?
        .with_no_client_auth()
        .with_single_cert(chain, secret)
        .map_err(unfit)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
