//! Azurite, Microsoft's own emulator of Azure Blob Storage, from an npm package. It keeps everything in memory and is used by
//! tests only. Node and npm must be installed on the system; a cache folder cannot hold them.
//!
//! npm checks every package against the digest in the registry. Only Azurite itself has a fixed version here.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::cache::node_package;

/// The version of Azurite.
pub const VERSION: &str = "3.37.0";
/// Azurite's built-in account.
pub const ACCOUNT: &str = "devstoreaccount1";
/// The public key of [`ACCOUNT`]; no secret.
pub const KEY: &str = "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==";

/// Creates a container: a request signed with the account's key, according to Azure's "Authorize with Shared Key".
const MAKE_CONTAINER: &str = r"
import base64, email.utils, hashlib, hmac, sys, urllib.request
port, account, key, container = sys.argv[1:]
headers = {'x-ms-date': email.utils.formatdate(usegmt=True), 'x-ms-version': '2021-08-06'}
signed = 'PUT' + '\n' * 12 + ''.join(f'{name}:{headers[name]}\n' for name in sorted(headers))
signed += f'/{account}/{account}/{container}\nrestype:container'
signature = hmac.new(base64.b64decode(key), signed.encode(), hashlib.sha256).digest()
headers['Authorization'] = f'SharedKey {account}:{base64.b64encode(signature).decode()}'
url = f'http://127.0.0.1:{port}/{account}/{container}?restype=container'
urllib.request.urlopen(urllib.request.Request(url, method='PUT', headers=headers))
";

/// An installed Azurite.
#[derive(Clone, Debug)]
pub struct AzureDouble {
    program: PathBuf,
}

impl AzureDouble {
    /// A command that serves blobs on this port of the loopback interface until it is killed.
    pub fn command(&self, port: u16) -> Command {
        let mut command = Command::new("node");
        command
            .arg(&self.program)
            .args(["--blobPort", &port.to_string()])
            .args(["--inMemoryPersistence", "--silent", "--disableTelemetry"])
            // Azurite refuses API versions newer than itself, though the requests would work.
            .arg("--skipApiVersionCheck");
        command
    }

    /// A command that creates a container in the Azurite on this port.
    pub fn make_container(port: u16, container: &str) -> Command {
        let mut command = Command::new("python3");
        command.args(["-c", MAKE_CONTAINER, &port.to_string(), ACCOUNT, KEY, container]);
        command
    }
}

/// Installs Azurite into the cache unless it is there.
pub fn install() -> Result<AzureDouble> {
    let program = node_package("azurite", VERSION)?.join("dist/src/blob/main.js");
    Ok(AzureDouble { program })
}
