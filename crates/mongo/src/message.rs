//! Explains the driver's errors about TLS, and how to correct them. The driver passes on the messages of its TLS
//! library, which name neither the machine nor a fix.

use std::path::Path;

use headwater_model::driver_error;

use crate::{certificates, topology};

/// The cause of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TlsCause {
    /// The server uses the certificate of an authority.
    Authority,
    /// The server's certificate has version 1.
    Version,
    /// The server's certificate is for other names.
    Name,
    /// No authority that we trust has signed the server's certificate.
    Issuer,
    /// The certificate has expired, or is not valid yet.
    Time,
    /// The server accepts only TLS.
    WantsTls,
    /// The server does not use TLS.
    NoTls,
    /// The server requires a client certificate.
    WantsCertificate,
}

/// Texts in the driver's errors and their causes. The first that occurs counts.
const SIGNS: [(&str, TlsCause); 18] = [
    ("CaUsedAsEndEntity", TlsCause::Authority),
    ("UnsupportedCertVersion", TlsCause::Version),
    ("certificate not valid for name", TlsCause::Name),
    ("NotValidForName", TlsCause::Name),
    ("UnknownIssuer", TlsCause::Issuer),
    // An authority with the same name but another key, such as a former one.
    ("BadSignature", TlsCause::Issuer),
    ("certificate expired", TlsCause::Time),
    ("certificate not valid yet", TlsCause::Time),
    ("without sending TLS close_notify", TlsCause::WantsCertificate),
    ("CertificateRequired", TlsCause::WantsCertificate),
    ("BadCertificate", TlsCause::WantsCertificate),
    ("UnknownCA", TlsCause::WantsCertificate),
    ("CertificateUnknown", TlsCause::WantsCertificate),
    ("HandshakeFailure", TlsCause::WantsCertificate),
    ("tls handshake eof", TlsCause::NoTls),
    ("InvalidContentType", TlsCause::NoTls),
    ("unexpected end of file", TlsCause::WantsTls),
    ("unexpected eof", TlsCause::WantsTls),
];

/// The driver's error as users should read it. If TLS failed, it names the machine, the certificate and the fix.
pub fn plain(message: &str) -> String {
    let message = driver_error::plain(message);
    let failed_servers: Vec<&str> = message
        .split("{ Address: ")
        .skip(1)
        .filter(|server| server.contains(", Error: "))
        .collect();
    let explanations: Vec<String> = failed_servers
        .iter()
        .filter_map(|server| explain_server(server))
        .collect();

    match explanations.first() {
        // All servers fail for the same reason, so one sentence is enough.
        Some(first) if explanations.len() == failed_servers.len() => first.clone(),
        Some(first) => format!("{first}. {}", topology::plain(&message)),
        // If a connection ends after it has worked, that says nothing about TLS.
        None => match find_cause(&message) {
            Some(cause) if message.contains("invalid peer certificate") => {
                format!("{}. {message}", explain_cause(cause, "the server", "HOST"))
            }
            _ => topology::plain(&message),
        },
    }
}

/// Parses `address, Type: Unknown, Error: …`.
fn explain_server(message: &str) -> Option<String> {
    let (address, rest) = message.split_once(", ")?;
    let (_, error) = rest.split_once("Error: ")?;
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    Some(explain_cause(find_cause(error)?, address, host))
}

fn find_cause(message: &str) -> Option<TlsCause> {
    SIGNS
        .iter()
        .find(|(sign, _)| message.contains(sign))
        .map(|(_, cause)| *cause)
}

fn explain_cause(cause: TlsCause, address: &str, host: &str) -> String {
    match cause {
        TlsCause::Authority => format!(
            "the TLS certificate of {address} is a CA certificate (CA:TRUE), which a server must not use; create one \
             for the server, and set tlsCAFile to server.crt: {}",
            certificates::self_signed(host)
        ),
        TlsCause::Version => format!(
            "the TLS certificate of {address} is X.509 version 1, which has no subjectAltName; create a version 3 \
             certificate: {}",
            certificates::signed(host)
        ),
        TlsCause::Name => format!(
            "the TLS certificate of {address} does not name {host} among its alternative names (subjectAltName), and \
             the common name is ignored; use a name that it has, or create one that names {host}: {}",
            certificates::signed(host)
        ),
        TlsCause::Issuer => format!(
            "the TLS certificate of {address} is signed by a certificate authority that this machine does not trust: \
             set tlsCAFile=/path/to/ca.crt in the connection string"
        ),
        TlsCause::Time => format!(
            "the TLS certificate of {address} is expired or not yet valid, or a clock is wrong; renew it: {}",
            certificates::signed(host)
        ),
        TlsCause::WantsTls => format!(
            "{address} closes the connection at once, as a server that requires TLS does: add tls=true to the \
             connection string, and tlsCAFile=/path/to/ca.crt if a private certificate authority signed its \
             certificate"
        ),
        TlsCause::NoTls => {
            format!(
                "{address} does not answer with TLS: if it does not use TLS, remove tls=true from the connection \
                 string"
            )
        }
        TlsCause::WantsCertificate => format!(
            "{address} closes the TLS connection, as a server that requires a client certificate does: add \
             tlsCertificateKeyFile=/path/to/client.pem to the connection string, a file with certificate and key"
        ),
    }
}

/// The driver's error about files that a connection string names; `file` is that of `tlsCertificateKeyFile`.
pub(crate) fn explain_file_error(message: &str, file: Option<&Path>) -> String {
    let message = driver_error::plain(message);
    let Some(file) = file.map(Path::display) else {
        return message;
    };

    if message.contains("UnsupportedCertVersion") {
        return format!(
            "the client's certificate in {file} (tlsCertificateKeyFile) is X.509 version 1, which is not supported; \
             create a version 3 certificate: {}",
            certificates::client()
        );
    }
    if message.contains("decrypt private key") {
        return format!(
            "the key in {file} cannot be decrypted with tlsCertificateKeyFilePassword; write % as %25 and & as %26 in \
             it"
        );
    }
    if message.contains("encrypted private key") {
        return format!(
            "{file} (tlsCertificateKeyFile) has no AES-encrypted PKCS#8 key: omit tlsCertificateKeyFilePassword if \
             its key has no password, or convert the file: {}",
            certificates::encrypted(&file.to_string())
        );
    }
    format!("{file} (tlsCertificateKeyFile): {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selection(error: &str) -> String {
        format!(
            "Server selection timeout: No available servers. Topology: {{ Type: Unknown, Servers: [ {{ Address: db1:27017, Type: Unknown, \
             Error: Kind: I/O error: {error}, labels: {{}}, source: None, server response: None }} ] }}"
        )
    }

    #[test]
    fn a_fault_of_tls_names_the_machine_and_the_cure() {
        for (error, expected) in [
            (
                "invalid peer certificate: Other(OtherError(CaUsedAsEndEntity))",
                "subjectAltName=DNS:db1",
            ),
            ("invalid peer certificate: UnsupportedCertVersion", "is X.509 version 1"),
            (
                "invalid peer certificate: certificate not valid for name \"db1\"",
                "does not name db1",
            ),
            ("invalid peer certificate: UnknownIssuer", "set tlsCAFile="),
            ("unexpected end of file", "add tls=true"),
            (
                "peer closed connection without sending TLS close_notify: https://docs.rs/rustls",
                "add tlsCertificateKeyFile=",
            ),
        ] {
            let message = plain(&selection(error));
            assert!(
                message.contains(expected) && message.contains("db1:27017"),
                "{error}: {message}"
            );
            assert!(!message.contains("Topology"), "{message}");
        }
    }

    #[test]
    fn other_faults_are_shown_without_internals_of_the_driver() {
        assert_eq!(
            plain(&selection("Connection refused (os error 111)")),
            "no answer from db1:27017: Connection refused"
        );
        // The server was killed while it answered.
        assert_eq!(
            plain("I/O error: unexpected end of file"),
            "I/O error: unexpected end of file"
        );
    }

    #[test]
    fn a_file_that_cannot_be_used_is_named() {
        let file = Some(Path::new("/etc/client.pem"));
        let message = explain_file_error(
            "invalid peer certificate: Other(OtherError(UnsupportedCertVersion))",
            file,
        );
        assert!(
            message.contains("/etc/client.pem") && message.contains("openssl req") && !message.contains("peer"),
            "{message}"
        );
    }
}
