//! Commands that create certificates which every tool accepts. Each is a single command for OpenSSL 3 and a plain shell.

use std::net::IpAddr;

const NEW: &str = "openssl req -x509 -newkey rsa:2048 -nodes -days 3650";
/// Marks the new certificate as one that cannot sign others.
const NOT_A_CA: &str = "-addext basicConstraints=critical,CA:FALSE";

/// For a server with a self-signed certificate: clients name `server.crt` in `tlsCAFile`.
pub fn self_signed(host: &str) -> String {
    format!(
        "{NEW} {} -keyout server.key -out server.crt && cat server.crt server.key > server.pem",
        subject_options(host)
    )
}

/// For a server, signed by the authority in `ca.crt` and `ca.key`.
pub fn signed(host: &str) -> String {
    format!(
        "{NEW} -CA ca.crt -CAkey ca.key {} -keyout server.key -out server.crt && cat server.crt server.key > server.pem",
        subject_options(host)
    )
}

/// For a client, signed by the authority in `ca.crt` and `ca.key`.
pub fn client() -> String {
    format!(
        "{NEW} -CA ca.crt -CAkey ca.key -subj /CN=headwater {NOT_A_CA} -keyout client.key -out client.crt && \
         cat client.crt client.key > client.pem"
    )
}

/// Encrypts the key in a file with certificate and key again, so that the driver can read it. Asks for the old password
/// and a new one.
pub fn encrypted(file: &str) -> String {
    let file = headwater_model::shell::quoted(file);
    format!("(openssl x509 -in {file} && openssl pkcs8 -topk8 -v2 aes256 -in {file}) > new.pem")
}

/// X.509 allows no more, and the names of pods in Kubernetes are often longer.
const COMMON_NAME_MAX_CHARS: usize = 64;

fn subject_options(host: &str) -> String {
    let kind = if host.parse::<IpAddr>().is_ok() { "IP" } else { "DNS" };
    // Clients check only the alternative name, which has no such limit.
    let common_name: String = host.chars().take(COMMON_NAME_MAX_CHARS).collect();
    format!("-subj /CN={common_name} -addext subjectAltName={kind}:{host} {NOT_A_CA}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_host_name_is_whole_only_in_the_alternative_name() {
        let host = "mongo.".repeat(20) + "local";
        let expected = format!("/CN={} -addext subjectAltName=DNS:{host} ", &host[..64]);
        assert!(subject_options(&host).contains(&expected));
    }

    #[test]
    fn a_path_stays_one_word() {
        assert!(encrypted("my keys/a.pem").contains("-in 'my keys/a.pem' "));
    }
}
