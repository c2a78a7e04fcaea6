//! Addresses of servers, as connection strings and URLs have them.

use std::net::IpAddr;

/// Whether `HOST` or `HOST:PORT` means the machine on which it is used: a loopback address, or the socket of a server.
pub fn is_local(address: &str) -> bool {
    let host = match address.strip_prefix('[') {
        Some(bracketed) => bracketed.split(']').next(),
        None => address.split(':').next(),
    };
    host.is_some_and(|host| {
        let is_loopback = host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        is_loopback || host.eq_ignore_ascii_case("localhost") || host.ends_with(".sock")
    })
}
