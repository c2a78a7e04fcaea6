//! Ports of the loopback interface that no other test gets.

use std::fs::{self, File};
use std::net::TcpListener;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use rand::RngExt;

/// A port is unused before its server starts, and while it restarts. So a lock file reserves it until this process ends.
static RESERVED: Mutex<Vec<File>> = Mutex::new(Vec::new());

/// Reserves a free port, below the range that the kernel uses for outgoing connections.
pub fn free_port() -> Result<u16> {
    let locks = xtask::cache::cache_folder()?.join("ports");
    fs::create_dir_all(&locks)?;
    let mut rng = rand::rng();
    for _ in 0..1000 {
        let port = rng.random_range(17_000..19_000);
        let lock = File::create(locks.join(port.to_string()))?;
        if lock.try_lock().is_ok() && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            RESERVED.lock().push(lock);
            return Ok(port);
        }
    }
    bail!("no free port on the loopback interface")
}
