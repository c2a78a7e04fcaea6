//! MinIO or SeaweedFS on a free port, with one bucket.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use aws_lc_rs::{digest, hmac};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::ports::free_port;
use crate::process::Process;
use crate::until;

/// The name of the bucket.
pub const BUCKET: &str = "backups";
/// The id of the only key.
pub const KEY_ID: &str = "tester";
/// The secret of that key.
pub const SECRET: &str = "secret-of-minio";
const REGION: &str = "us-east-1";

/// The server. Dropping it kills it and removes its contents.
#[derive(Debug)]
pub struct S3 {
    port: u16,
    process: Process,
    _folder: TempDir,
}

impl S3 {
    /// Starts the server, and installs it first if necessary.
    pub async fn start() -> Result<S3> {
        S3::start_with("").await
    }

    /// The same with versioning and object lock, but without a default retention.
    pub async fn start_versioned() -> Result<S3> {
        S3::start_with("x-amz-bucket-object-lock-enabled: true\r\n").await
    }

    async fn start_with(bucket_headers: &str) -> Result<S3> {
        let (port, folder) = (free_port()?, tempfile::tempdir()?);
        let log = folder.path().join("minio.log");
        let mut command = Command::new(xtask::tools::program("minio")?);
        command
            .args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}")])
            .arg(folder.path().join("data"))
            .env("HOME", folder.path())
            .envs([("MINIO_ROOT_USER", KEY_ID), ("MINIO_ROOT_PASSWORD", SECRET)])
            .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?);
        let mut process = Process::start("minio", &mut command)?;
        process.until_it_listens(port, &log).await?;
        // It answers with 503 until it has formatted its directory.
        until("MinIO to create a bucket", || async {
            Ok(create_bucket(port, bucket_headers).await?.then_some(()))
        })
        .await?;
        Ok(S3 {
            port,
            process,
            _folder: folder,
        })
    }

    /// The port that it listens on.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Its process, to freeze it.
    pub fn process(&self) -> &Process {
        &self.process
    }

    /// The URI of a store below `prefix`.
    pub fn uri(&self, prefix: &str) -> String {
        uri(self.port, prefix)
    }

    /// Sends a request with the root key; `target` follows the name of the bucket. Returns the status and the body.
    pub async fn request(&self, method: &str, target: &str, body: &str) -> Result<(u16, String)> {
        let target = format!("/{BUCKET}{target}");
        exchange(self.port, &format!("{method} {target}"), &signed(method, &target), body).await
    }

    /// The keys of the objects below `prefix`, without it. They must fit one page of a listing.
    pub async fn keys(&self, prefix: &str) -> Result<Vec<String>> {
        let (_, listing) = self
            .request("GET", &format!("?list-type=2&prefix={prefix}%2F"), "")
            .await?;
        ensure!(elements(&listing, "IsTruncated") == ["false"], "{listing}");

        let keys = elements(&listing, "Key").into_iter();
        Ok(keys.map(|key| key[prefix.len() + 1..].to_owned()).collect())
    }

    /// Writes the objects below `prefix` as files into a directory.
    pub async fn download(&self, prefix: &str, directory: &Path) -> Result<()> {
        for key in self.keys(prefix).await? {
            let bytes = transfer(self.port, "GET", &format!("{prefix}/{key}"), &[]).await?;
            let file = directory.join(key);
            std::fs::create_dir_all(file.parent().context("a file lies in a directory")?)?;
            std::fs::write(file, bytes)?;
        }
        Ok(())
    }

    /// Sets the mode and the days for which a versioned bucket locks new objects, or removes that rule.
    pub async fn set_default_retention(&self, rule: Option<(&str, u32)>) -> Result<()> {
        let rule = rule.map(|(mode, days)| {
            format!("<Rule><DefaultRetention><Mode>{mode}</Mode><Days>{days}</Days></DefaultRetention></Rule>")
        });
        let body = format!(
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{}</ObjectLockConfiguration>",
            rule.unwrap_or_default()
        );
        let (status, answer) = self.request("PUT", "?object-lock=", &body).await?;
        ensure!(status == 200, "{answer}");
        Ok(())
    }

    /// Sends a deletion with a key that [`S3::restricted_uri`] has written.
    pub async fn delete_with(&self, file: &Path, target: &str) -> Result<(u16, String)> {
        let (text, target) = (std::fs::read_to_string(file)?, format!("/{BUCKET}{target}"));
        let key: Vec<_> = text.lines().filter_map(|line| Some(line.split_once('=')?.1)).collect();
        let headers = signed_for((key[0], key[1]), "s3", "UNSIGNED-PAYLOAD", "DELETE", &target);
        let headers = format!("{headers}x-amz-security-token: {}\r\n", key[2]);
        exchange(self.port, &format!("DELETE {target}"), &headers, "").await
    }

    /// The URI of a store with a new key that has only the rights of `policy`. The key is written to `file`.
    pub async fn restricted_uri(&self, prefix: &str, policy: &str, file: &Path) -> Result<String> {
        let policy: Vec<_> = policy.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let form = format!("Action=AssumeRole&Version=2011-06-15&Policy={}", policy.concat());
        let hash = hex::encode(digest::digest(&digest::SHA256, form.as_bytes()));
        let headers = signed_for((KEY_ID, SECRET), "sts", &hash, "POST", "/")
            + "Content-Type: application/x-www-form-urlencoded\r\n";
        let (status, answer) = exchange(self.port, "POST /", &headers, &form).await?;
        ensure!(status == 200, "{answer}");
        let [id, secret, token] =
            ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| elements(&answer, name).concat());
        std::fs::write(
            file,
            format!("[default]\naws_access_key_id={id}\naws_secret_access_key={secret}\naws_session_token={token}\n"),
        )?;
        let uri = self.uri(prefix).replace(&format!("{KEY_ID}:{SECRET}@"), "");
        Ok(format!("{uri}&checksum=sha256&credentialsFile={}", file.display()))
    }
}

/// SeaweedFS on free ports, with the same bucket and key. Dropping it kills it and removes its contents.
#[derive(Debug)]
pub struct SeaweedFs {
    /// The port of its S3 service.
    pub port: u16,
    _process: Process,
    _folder: TempDir,
}

impl SeaweedFs {
    /// Starts the server, and installs it first if necessary.
    pub async fn start() -> Result<SeaweedFs> {
        let (port, folder) = (free_port()?, tempfile::tempdir()?);
        let (log, keys) = (folder.path().join("weed.log"), folder.path().join("s3.json"));
        let identity = serde_json::json!({
            "name": KEY_ID, "credentials": [{ "accessKey": KEY_ID, "secretKey": SECRET }],
            "actions": ["Admin", "Read", "Write", "List"],
        });
        std::fs::write(&keys, serde_json::json!({ "identities": [identity] }).to_string())?;
        let mut command = Command::new(xtask::tools::program("weed")?);
        command
            .args([
                "server",
                "-ip=127.0.0.1",
                "-ip.bind=127.0.0.1",
                "-master.telemetry=false",
            ])
            .args([
                "-master.volumeSizeLimitMB=64",
                "-volume.max=100",
                "-s3",
                "-s3.port.iceberg=0",
            ])
            .args([format!("-s3.port={port}"), format!("-s3.config={}", keys.display())])
            .arg(format!("-dir={}", folder.path().display()))
            .env("HOME", folder.path())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(File::create(&log)?);
        for server in ["master", "volume", "filer"] {
            command.arg(format!("-{server}.port={}", free_port()?));
        }
        for server in ["master", "volume", "filer", "s3"] {
            command.arg(format!("-{server}.port.grpc={}", free_port()?));
        }
        let mut process = Process::start("weed", &mut command)?;
        process.until_it_listens(port, &log).await?;
        until("SeaweedFS to create a bucket", || async {
            Ok(create_bucket(port, "").await?.then_some(()))
        })
        .await?;
        Ok(SeaweedFs {
            port,
            _process: process,
            _folder: folder,
        })
    }
}

/// The URI of a store below `prefix`, on the server or on a proxy at this port.
pub fn uri(port: u16, prefix: &str) -> String {
    format!("s3://{KEY_ID}:{SECRET}@{BUCKET}/{prefix}?endpoint=http://127.0.0.1:{port}&region={REGION}")
}

/// The texts of all XML elements of this name.
pub fn elements<'a>(xml: &'a str, name: &str) -> Vec<&'a str> {
    let tag = format!("<{name}>");
    xml.split(&tag)
        .skip(1)
        .filter_map(|rest| rest.split('<').next())
        .collect()
}

async fn create_bucket(port: u16, headers: &str) -> Result<bool> {
    let headers = signed("PUT", &format!("/{BUCKET}")) + headers;
    Ok(matches!(
        exchange(port, &format!("PUT /{BUCKET}"), &headers, "").await,
        Ok((200, _))
    ))
}

async fn exchange(port: u16, line: &str, headers: &str, body: &str) -> Result<(u16, String)> {
    let (status, body) = exchange_bytes(port, line, headers, body.as_bytes()).await?;
    Ok((status, String::from_utf8(body)?))
}

async fn exchange_bytes(port: u16, line: &str, headers: &str, body: &[u8]) -> Result<(u16, Vec<u8>)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let head = format!(
        "{line} HTTP/1.1\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).await?;

    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await?;
    let end_of_head = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    let body = answer.split_off(end_of_head.context("no response")? + 4);
    let head = String::from_utf8(answer)?;
    Ok((head.split(' ').nth(1).context("no status")?.parse()?, body))
}

/// Sends a request for one object, which must succeed, and returns the body of the answer.
async fn transfer(port: u16, method: &str, key: &str, body: &[u8]) -> Result<Vec<u8>> {
    let target = format!("/{BUCKET}/{key}");
    let (status, body) = exchange_bytes(port, &format!("{method} {target}"), &signed(method, &target), body).await?;
    ensure!(status == 200, "{method} {key}: {}", String::from_utf8_lossy(&body));
    Ok(body)
}

/// Stores the files of a directory, at any depth, as objects below `prefix`.
pub async fn upload(port: u16, directory: &Path, prefix: &str) -> Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let key = format!("{prefix}/{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            Box::pin(upload(port, &entry.path(), &key)).await?;
        } else {
            transfer(port, "PUT", &key, &std::fs::read(entry.path())?).await?;
        }
    }
    Ok(())
}

/// The headers that [`signed`] returns.
pub(crate) const SIGNED_HEADERS: [&str; 4] = ["host", "x-amz-content-sha256", "x-amz-date", "authorization"];

/// The header lines that sign a request by AWS Signature Version 4, without its body. `target` is the encoded path and query.
pub(crate) fn signed(method: &str, target: &str) -> String {
    signed_for((KEY_ID, SECRET), "s3", "UNSIGNED-PAYLOAD", method, target)
}

fn signed_for((id, secret): (&str, &str), service: &str, payload: &str, method: &str, target: &str) -> String {
    let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
    let scope = format!("{}/{REGION}/{service}/aws4_request", &time[..8]);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let mut query: Vec<&str> = query.split('&').collect();
    query.sort_unstable();
    let headers = format!("host:127.0.0.1\nx-amz-content-sha256:{payload}\nx-amz-date:{time}\n");
    let names = SIGNED_HEADERS[..3].join(";");
    let request = format!("{method}\n{path}\n{}\n{headers}\n{names}\n{payload}", query.join("&"));
    let request = hex::encode(digest::digest(&digest::SHA256, request.as_bytes()));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{request}");
    let signature = scope
        .split('/')
        .chain([text.as_str()])
        .fold(format!("AWS4{secret}").into_bytes(), |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), part.as_bytes())
                .as_ref()
                .to_vec()
        });
    format!(
        "{}authorization: AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={}\r\n",
        headers.replace('\n', "\r\n"),
        hex::encode(signature)
    )
}
