//! Whether the traffic from a source is compressed if its connection string does not say.
//!
//! Compression costs the source processor time. That pays where bytes cross a network, which providers bill.

use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use mongodb::options::{ClientOptions, Compressor, ServerAddress};

/// This machine's own names resolve at once, so a slower one counts as that of another machine.
const RESOLVE_WITHIN: Duration = Duration::from_secs(2);

/// The compressors to offer, best first. A server that has none of them answers uncompressed.
pub async fn default_compressors(options: &ClientOptions) -> Option<Vec<Compressor>> {
    // Snappy saves nearly as many bytes as zstd, which doubles the processor time of the source.
    let all = vec![
        Compressor::Snappy,
        Compressor::Zstd { level: None },
        Compressor::Zlib { level: None },
    ];
    // A proxy resolves the names, so even `localhost` means another machine.
    if options.socks5_proxy.is_some() {
        return Some(all);
    }

    for server in &options.hosts {
        if !is_on_this_machine(server).await {
            return Some(all);
        }
    }
    None
}

async fn is_on_this_machine(server: &ServerAddress) -> bool {
    let ServerAddress::Tcp { host, .. } = server else {
        return true;
    };
    match tokio::time::timeout(RESOLVE_WITHIN, tokio::net::lookup_host((host.as_str(), 0))).await {
        Ok(Ok(mut addresses)) => addresses.any(|address| is_own(address.ip())),
        Ok(Err(_)) | Err(_) => false,
    }
}

/// A socket can be bound only to an address of this machine. Nothing is sent.
fn is_own(address: IpAddr) -> bool {
    address.is_loopback() || UdpSocket::bind((address, 0)).is_ok()
}

#[cfg(test)]
mod tests {
    use crate::ConnectionString;

    /// No server is contacted. The address 192.0.2.77 is reserved for examples.
    #[tokio::test]
    async fn only_traffic_from_another_machine_is_compressed_unless_the_string_decides() {
        for (uri, offered) in [
            ("mongodb://localhost,127.0.0.2,[::1]", 0),
            ("mongodb://%2Frun%2Fmongodb.sock", 0),
            ("mongodb://localhost/?compressors=zlib", 1),
            ("mongodb://192.0.2.77", 3),
            ("mongodb://localhost,192.0.2.77", 3),
            ("mongodb://192.0.2.77/?compressors=snappy", 1),
            ("mongodb://192.0.2.77/?compressors=disabled", 0),
        ] {
            let parsed = ConnectionString::parse(uri).unwrap();
            let mut options = parsed.options().await.unwrap();
            parsed.compress_if_remote(&mut options).await;
            assert_eq!(options.compressors.unwrap_or_default().len(), offered, "{uri}");
            assert!(parsed.warnings().is_empty(), "{uri}");
        }
    }
}
