//! The address of a backing store, as users write it:
//!
//! * `file:/path/to/directory`
//! * `mongodb://user@host1,host2,host3/database?passwordFile=/path&…` (and `mongodb+srv:`); all other options are those
//!   of the driver
//! * `s3://bucket/prefix?region=…&endpoint=…&pathStyle=…&caFile=…&credentialsFile=…&profile=…&proxy=…&conditions=…&checksum=…&sse=…&sseKmsKeyId=…&asOf=…`
//! * `gs://bucket/prefix?credentialsFile=…&endpoint=…&caFile=…&proxy=…&conditions=…`
//! * `az://container/prefix?account=…&keyFile=…&endpoint=…&caFile=…&proxy=…&conditions=…`
//!
//! `Display` and `Debug` print no secrets: neither what precedes an `@` nor any option.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use crate::redact;

/// The address of a backing store.
#[derive(Clone, PartialEq, Eq)]
pub enum StoreUri {
    /// A directory on this machine, or one that all machines have mounted.
    File(PathBuf),
    /// A database of a MongoDB replica set.
    Mongodb(MongodbStore),
    /// A bucket of a service with the S3 API.
    S3(S3Store),
    /// A bucket of Google Cloud Storage.
    Google(GoogleStore),
    /// A container of Azure Blob Storage.
    Azure(AzureStore),
}

/// A database of a MongoDB replica set.
#[derive(Clone, PartialEq, Eq)]
pub struct MongodbStore {
    /// The connection string for the driver, without Headwater's own options. May contain a password.
    pub connection: String,
    /// The name of the database.
    pub database: String,
    /// A file whose first line is the password.
    pub password_file: Option<PathBuf>,
}

/// A bucket of a service with the S3 API.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct S3Store {
    /// The name of the bucket.
    pub bucket: String,
    /// The common prefix of all keys, without a `/` at either end; may be empty.
    pub prefix: String,
    /// Key id and secret, if the URI contains them.
    pub key: Option<(String, String)>,
    /// `None`: the region from the environment, otherwise `us-east-1`.
    pub region: Option<String>,
    /// `http(s)://host:port`; `None`: the endpoint from the environment, otherwise Amazon's.
    pub endpoint: Option<String>,
    /// Whether the bucket is part of the path and not of the host name. `None`: yes if there is an endpoint, otherwise
    /// no.
    pub path_style: Option<bool>,
    /// Certificates (PEM) to trust besides the system's.
    pub ca_file: Option<PathBuf>,
    /// A file in the format of `~/.aws/credentials`.
    pub credentials_file: Option<PathBuf>,
    /// The section of the credentials file. `None`: the one from the environment, otherwise `default`.
    pub profile: Option<String>,
    /// The proxy for this service, `http(s)://user:password@host:port`. `None`: no proxy, even if the environment names
    /// one.
    pub proxy: Option<String>,
    /// What to do with a service that ignores conditions.
    pub conditions: Conditions,
    /// The checksum that is sent with each object. `None`: CRC-64 to Amazon, none to other services.
    pub checksum: Option<ChecksumKind>,
    /// The server-side encryption that each write asks for. `None`: that of the environment, otherwise the bucket's default.
    pub sse: Option<ServerSideEncryption>,
    /// The KMS key for it. `None`: that of the environment, otherwise the account's key for S3.
    pub sse_kms_key_id: Option<String>,
    /// Reads a versioned bucket as it was at this time. `None`: as it is.
    pub as_of: Option<jiff::Timestamp>,
}

/// How S3 encrypts an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerSideEncryption {
    /// With a key of S3.
    Aes256,
    /// With a key of KMS.
    Kms,
    /// Twice, with a key of KMS.
    KmsDualLayer,
}

impl ServerSideEncryption {
    /// Its name in the header, and in the URI.
    pub fn text(self) -> &'static str {
        match self {
            Self::Aes256 => "AES256",
            Self::Kms => "aws:kms",
            Self::KmsDualLayer => "aws:kms:dsse",
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut all = [Self::Aes256, Self::Kms, Self::KmsDualLayer].into_iter();
        all.find(|kind| kind.text().eq_ignore_ascii_case(text))
            .ok_or_else(|| "sse must be AES256, aws:kms or aws:kms:dsse".to_owned())
    }
}

/// A checksum that S3 verifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChecksumKind {
    /// CRC-64/NVME, which is fast.
    Crc64Nvme,
    /// SHA-256, which older services support.
    Sha256,
    /// None, for services that reject the header.
    None,
}

/// A bucket of Google Cloud Storage.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct GoogleStore {
    /// The name of the bucket.
    pub bucket: String,
    /// The common prefix of all keys, without a `/` at either end; may be empty.
    pub prefix: String,
    /// A file with the credentials of a service account or of a user. `None`: `GOOGLE_APPLICATION_CREDENTIALS`,
    /// otherwise those of the machine.
    pub credentials_file: Option<PathBuf>,
    /// `http(s)://host:port`; `None`: Google's.
    pub endpoint: Option<String>,
    /// Certificates (PEM) to trust besides the system's.
    pub ca_file: Option<PathBuf>,
    /// The proxy for this service, `http(s)://user:password@host:port`. `None`: no proxy, even if the environment names
    /// one.
    pub proxy: Option<String>,
    /// What to do with a service that ignores conditions.
    pub conditions: Conditions,
}

/// A container of Azure Blob Storage.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AzureStore {
    /// The name of the container.
    pub container: String,
    /// The common prefix of all keys, without a `/` at either end; may be empty.
    pub prefix: String,
    /// The storage account. `None`: `AZURE_STORAGE_ACCOUNT_NAME`.
    pub account: Option<String>,
    /// A file whose first line is the account's key. `None`: the key from the environment, otherwise the machine's
    /// identity.
    pub key_file: Option<PathBuf>,
    /// `http(s)://host:port/…`; `None`: Azure's.
    pub endpoint: Option<String>,
    /// Certificates (PEM) to trust besides the system's.
    pub ca_file: Option<PathBuf>,
    /// The proxy for this service, `http(s)://user:password@host:port`. `None`: no proxy, even if the environment names
    /// one.
    pub proxy: Option<String>,
    /// What to do with a service that ignores conditions.
    pub conditions: Conditions,
}

/// What to do with a service that ignores `If-None-Match`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Conditions {
    /// The store is rejected when it is opened.
    #[default]
    Required,
    /// The store is used with a warning; two daemons that write to it at once may destroy each other's oplog.
    Warn,
}

impl StoreUri {
    /// What to do if the store fails its probe. Only a bucket has the choice.
    pub fn conditions(&self) -> Conditions {
        match self {
            StoreUri::S3(bucket) => bucket.conditions,
            StoreUri::Google(bucket) => bucket.conditions,
            StoreUri::Azure(container) => container.conditions,
            StoreUri::File(_) | StoreUri::Mongodb(_) => Conditions::Required,
        }
    }

    /// The time as of which the store is read, if it is not the present.
    pub fn as_of(&self) -> Option<jiff::Timestamp> {
        match self {
            StoreUri::S3(bucket) => bucket.as_of,
            _ => None,
        }
    }
}

impl FromStr for StoreUri {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let scheme = text.split_once(':').map_or("", |(scheme, _)| scheme);
        match scheme {
            "file" => parse_file(&text["file:".len()..]),
            "mongodb" | "mongodb+srv" => parse_mongodb(text).map(StoreUri::Mongodb),
            "s3" => parse_s3(text).map(StoreUri::S3),
            "gs" => parse_google(text).map(StoreUri::Google),
            "az" => parse_azure(text).map(StoreUri::Azure),
            _ => Err(
                "write file:/path/to/directory, mongodb://host1,host2,host3/database, s3://bucket/prefix, \
                 gs://bucket/prefix or az://container/prefix"
                    .to_owned(),
            ),
        }
    }
}

fn parse_file(rest: &str) -> Result<StoreUri, String> {
    match rest.strip_prefix("//").unwrap_or(rest) {
        "" => Err("the path is missing; write file:/path/to/directory".to_owned()),
        path if path.contains("?asOf=") => Err("asOf needs an s3:// bucket with versioning".to_owned()),
        path => Ok(StoreUri::File(path.into())),
    }
}

/// Names and values, still percent-encoded.
type Pairs<'a> = Vec<(&'a str, &'a str)>;

/// Splits `scheme://authority/path?options`.
fn split(text: &str) -> Option<(&str, &str, &str, Pairs<'_>)> {
    let (scheme, rest) = text.split_once("://")?;
    let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let options = options.split('&').filter(|option| !option.is_empty());
    let options = options.map(|option| option.split_once('=').unwrap_or((option, "")));
    Some((scheme, authority, path, options.collect()))
}

fn parse_mongodb(text: &str) -> Result<MongodbStore, String> {
    const FORM: &str = "write mongodb://host1,host2,host3/database";
    let (scheme, authority, database, options) = split(text).ok_or(FORM)?;
    if authority.is_empty() || database.is_empty() || database.contains(['/', '@']) {
        let detail = "the database is missing, or a / ? or @ in the password is not written as %2F %3F %40";
        return Err(format!("{detail}; {FORM}"));
    }

    let mut password_file = None;
    let mut driver_options = Vec::new();
    for (name, value) in options {
        // The driver ignores the case of names too.
        match name.to_lowercase().as_str() {
            "passwordfile" => password_file = Some(PathBuf::from(percent_decode(value)?)),
            "w" | "j" | "journal" | "readpreference" | "readconcernlevel" | "directconnection" => {
                return Err(format!(
                    "the option {name} must not be set: Headwater sets it to keep the store consistent"
                ));
            }
            _ => driver_options.push(format!("{name}={value}")),
        }
    }

    let options = if driver_options.is_empty() {
        String::new()
    } else {
        format!("?{}", driver_options.join("&"))
    };
    Ok(MongodbStore {
        connection: format!("{scheme}://{authority}/{database}{options}"),
        database: percent_decode(database)?,
        password_file,
    })
}

fn parse_s3(text: &str) -> Result<S3Store, String> {
    const FORM: &str = "write s3://bucket/prefix?region=…&endpoint=…";
    const AS_OF: &str = "asOf must be a time with its zone, such as 2026-03-01T09:30:00Z";
    let (_, authority, path, options) = split(text).ok_or(FORM)?;
    let (key, bucket) = match authority.rsplit_once('@') {
        Some((key, bucket)) => (Some(key), bucket),
        None => (None, authority),
    };
    if !is_name(bucket) {
        let detail = "the bucket is missing, or a / ? or @ in the secret is not written as %2F %3F %40";
        return Err(format!("{detail}; {FORM}"));
    }

    let mut store = S3Store {
        bucket: bucket.to_owned(),
        prefix: parse_prefix(path)?,
        ..S3Store::default()
    };
    if let Some(key) = key {
        let (id, secret) = key
            .split_once(':')
            .ok_or("the credentials before the @ must be KEYID:SECRET; prefer the environment or credentialsFile")?;
        store.key = Some((percent_decode(id)?, percent_decode(secret)?));
    }

    for (name, value) in options {
        let value = percent_decode(value)?;
        match (name, value.as_str()) {
            ("region", _) => store.region = Some(value),
            ("endpoint", _) => store.endpoint = Some(parse_endpoint(&value)?),
            ("pathStyle", "true") => store.path_style = Some(true),
            ("pathStyle", "false") => store.path_style = Some(false),
            ("caFile", _) => store.ca_file = Some(value.into()),
            ("credentialsFile", _) => store.credentials_file = Some(value.into()),
            ("profile", _) => store.profile = Some(value),
            ("proxy", _) => store.proxy = Some(parse_proxy(value)?),
            ("pathStyle", _) => return Err("pathStyle must be true or false".to_owned()),
            ("conditions", _) => store.conditions = parse_conditions(&value)?,
            ("checksum", "crc64nvme") => store.checksum = Some(ChecksumKind::Crc64Nvme),
            ("checksum", "sha256") => store.checksum = Some(ChecksumKind::Sha256),
            ("checksum", "none") => store.checksum = Some(ChecksumKind::None),
            ("sse", _) => store.sse = Some(ServerSideEncryption::parse(&value)?),
            ("sseKmsKeyId", key) if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_graphic()) => {
                return Err("sseKmsKeyId must be the id, alias or ARN of a KMS key".to_owned());
            }
            ("sseKmsKeyId", _) => store.sse_kms_key_id = Some(value),
            ("asOf", _) => store.as_of = Some(value.parse().map_err(|_| AS_OF)?),
            ("checksum", _) => return Err("checksum must be crc64nvme, sha256 or none".to_owned()),
            _ => {
                return Err(format!(
                    "unknown option {name:?}; supported options are region, endpoint, pathStyle, caFile, \
                     credentialsFile, profile, proxy, conditions, checksum, sse, sseKmsKeyId, asOf"
                ));
            }
        }
    }

    if store.sse_kms_key_id.is_some() {
        // A key implies KMS, unless the URI names a kind of encryption.
        let sse = *store.sse.get_or_insert(ServerSideEncryption::Kms);
        if sse == ServerSideEncryption::Aes256 {
            return Err("sse=AES256 takes no sseKmsKeyId: write sse=aws:kms".to_owned());
        }
    }
    Ok(store)
}

fn parse_google(text: &str) -> Result<GoogleStore, String> {
    const FORM: &str = "write gs://bucket/prefix?credentialsFile=…";
    let (_, bucket, path, options) = split(text).ok_or(FORM)?;
    if !is_name(bucket) {
        return Err(format!("the bucket is missing; {FORM}"));
    }

    let mut store = GoogleStore {
        bucket: bucket.to_owned(),
        prefix: parse_prefix(path)?,
        ..GoogleStore::default()
    };
    for (name, value) in options {
        let value = percent_decode(value)?;
        match name {
            "credentialsFile" => store.credentials_file = Some(value.into()),
            "endpoint" => store.endpoint = Some(parse_endpoint(&value)?),
            "caFile" => store.ca_file = Some(value.into()),
            "proxy" => store.proxy = Some(parse_proxy(value)?),
            "conditions" => store.conditions = parse_conditions(&value)?,
            _ => {
                return Err(format!(
                    "unknown option {name:?}; supported options are credentialsFile, endpoint, caFile, proxy, \
                     conditions"
                ));
            }
        }
    }
    Ok(store)
}

fn parse_azure(text: &str) -> Result<AzureStore, String> {
    const FORM: &str = "write az://container/prefix?account=…&keyFile=…";
    let (_, container, path, options) = split(text).ok_or(FORM)?;
    if !is_name(container) {
        return Err(format!("the container is missing; {FORM}"));
    }
    let mut store = AzureStore {
        container: container.to_owned(),
        prefix: parse_prefix(path)?,
        ..AzureStore::default()
    };
    for (name, value) in options {
        let value = percent_decode(value)?;
        match name {
            "account" => store.account = Some(value),
            "keyFile" => store.key_file = Some(value.into()),
            "endpoint" => store.endpoint = Some(parse_endpoint(&value)?),
            "caFile" => store.ca_file = Some(value.into()),
            "proxy" => store.proxy = Some(parse_proxy(value)?),
            "conditions" => store.conditions = parse_conditions(&value)?,
            _ => {
                return Err(format!(
                    "unknown option {name:?}; supported options are account, keyFile, endpoint, caFile, proxy, \
                     conditions"
                ));
            }
        }
    }
    Ok(store)
}

fn is_name(text: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    !text.is_empty() && text.chars().all(is_allowed)
}

fn parse_prefix(path: &str) -> Result<String, String> {
    let prefix = path.trim_matches('/');
    if prefix.is_empty() || prefix.split('/').all(is_name) {
        Ok(prefix.to_owned())
    } else {
        Err("the prefix may contain only A-Z a-z 0-9 . _ - and / as a separator".to_owned())
    }
}

fn parse_endpoint(value: &str) -> Result<String, String> {
    if value.starts_with("http://") || value.starts_with("https://") {
        Ok(value.trim_end_matches('/').to_owned())
    } else {
        Err("the endpoint must begin with http:// or https://".to_owned())
    }
}

/// The error does not quote the value, which may contain a password.
fn parse_proxy(value: String) -> Result<String, String> {
    const FORM: &str = "write proxy=http://host:port, with user:password@ before the host if the proxy requires them";
    let rest = value.strip_prefix("http://").or_else(|| value.strip_prefix("https://"));
    let authority = rest.ok_or(FORM)?.trim_end_matches('/');
    let address = authority.rsplit_once('@').map_or(authority, |(_, address)| address);
    // An IPv6 address is in brackets.
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, Some(port)),
        _ => (address, None),
    };

    let is_host = !host.is_empty()
        && host
            .bytes()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':' | b'[' | b']'));
    let is_port = port.is_none_or(|port| port.parse::<u16>().is_ok());
    let is_escaped = !authority.contains(|c: char| c.is_whitespace() || c.is_control() || matches!(c, '/' | '?' | '#'));
    if is_host && is_port && is_escaped {
        Ok(value)
    } else {
        Err(FORM.to_owned())
    }
}

fn parse_conditions(value: &str) -> Result<Conditions, String> {
    match value {
        "required" => Ok(Conditions::Required),
        "warn" => Ok(Conditions::Warn),
        _ => Err("conditions must be required or warn".to_owned()),
    }
}

/// Decodes percent-encoding.
fn percent_decode(text: &str) -> Result<String, String> {
    const BAD_ESCAPE: &str = "a % is not followed by two hexadecimal digits; write a % itself as %25";
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        rest = after;
        if *first != b'%' {
            bytes.push(*first);
            continue;
        }

        let [high, low, after @ ..] = rest else {
            return Err(BAD_ESCAPE.to_owned());
        };
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        let high = digit(high).ok_or(BAD_ESCAPE)?;
        let low = digit(low).ok_or(BAD_ESCAPE)?;
        bytes.push((high * 16 + low) as u8);
        rest = after;
    }
    String::from_utf8(bytes).map_err(|_| "it is not UTF-8 after decoding its % codes".to_owned())
}

fn write_bucket(f: &mut fmt::Formatter<'_>, scheme: &str, bucket: &str, prefix: &str) -> fmt::Result {
    let slash = if prefix.is_empty() { "" } else { "/" };
    write!(f, "{scheme}://{bucket}{slash}{prefix}")
}

impl fmt::Display for StoreUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreUri::File(path) => write!(f, "file:{}", path.display()),
            StoreUri::Mongodb(store) => f.write_str(&redact::uri(&store.connection)),
            StoreUri::S3(store) => write_bucket(f, "s3", &store.bucket, &store.prefix),
            StoreUri::Google(store) => write_bucket(f, "gs", &store.bucket, &store.prefix),
            StoreUri::Azure(store) => write_bucket(f, "az", &store.container, &store.prefix),
        }
    }
}

impl fmt::Debug for StoreUri {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folders_are_read() {
        for (text, path) in [("file:/a/b", "/a/b"), ("file:///a", "/a"), ("file:rel", "rel")] {
            assert_eq!(text.parse(), Ok(StoreUri::File(path.into())), "{text}");
        }
    }

    #[test]
    fn a_database_is_named_and_our_options_are_taken_out() {
        let uri = "mongodb://u@h1:1,h2/blocks?tls=true&passwordFile=%2Fetc%2Fpw&authSource=admin".parse();
        let Ok(StoreUri::Mongodb(store)) = uri else {
            panic!("{uri:?}")
        };
        assert_eq!(store.connection, "mongodb://u@h1:1,h2/blocks?tls=true&authSource=admin");
        assert_eq!(store.database, "blocks");
        assert_eq!(store.password_file, Some("/etc/pw".into()));
    }

    #[test]
    fn a_bucket_has_its_options() {
        let text = "s3://ID:se%2Fcret@backups/a/b/?region=eu-1&endpoint=http://h:9000/&pathStyle=true&caFile=/ca.pem\
                    &credentialsFile=/c&profile=p&proxy=http://u:p%2540w@proxy:3128&conditions=warn\
                    &sseKmsKeyId=alias/backup";
        let due = S3Store {
            bucket: "backups".into(),
            prefix: "a/b".into(),
            key: Some(("ID".into(), "se/cret".into())),
            region: Some("eu-1".into()),
            endpoint: Some("http://h:9000".into()),
            path_style: Some(true),
            ca_file: Some("/ca.pem".into()),
            credentials_file: Some("/c".into()),
            profile: Some("p".into()),
            proxy: Some("http://u:p%40w@proxy:3128".into()),
            conditions: Conditions::Warn,
            checksum: None,
            sse: Some(ServerSideEncryption::Kms),
            sse_kms_key_id: Some("alias/backup".into()),
            as_of: None,
        };
        assert_eq!(text.parse(), Ok(StoreUri::S3(due)));
        for wrong in ["sse=on", "sse=AES256&sseKmsKeyId=k", "sseKmsKeyId=", "sseKmsKeyId=k%0A"] {
            assert!(format!("s3://backups?{wrong}").parse::<StoreUri>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn buckets_and_containers_of_other_services_have_theirs() {
        let google = GoogleStore {
            bucket: "backups".into(),
            prefix: "a".into(),
            credentials_file: Some("/c.json".into()),
            endpoint: Some("http://h:1".into()),
            ca_file: Some("/ca.pem".into()),
            proxy: Some("http://[::1]:8080".into()),
            conditions: Conditions::Required,
        };
        let text = "gs://backups/a?credentialsFile=/c.json&endpoint=http://h:1&caFile=/ca.pem&proxy=http://[::1]:8080\
                    &conditions=required";
        assert_eq!(text.parse(), Ok(StoreUri::Google(google)));
        let azure = AzureStore {
            container: "backups".into(),
            account: Some("corp".into()),
            key_file: Some("/k".into()),
            conditions: Conditions::Warn,
            ..AzureStore::default()
        };
        let text = "az://backups?account=corp&keyFile=/k&conditions=warn";
        assert_eq!(text.parse(), Ok(StoreUri::Azure(azure)));
    }

    #[test]
    fn what_fits_no_store_is_refused_with_what_would() {
        for (text, cure) in [
            ("", "write file:"),
            ("/a", "write file:"),
            ("http://x", "write file:"),
            ("file:", "the path is missing"),
            ("mongodb://h", "the database is missing"),
            ("mongodb://u:a/b@h/db", "%2F"),
            ("mongodb://h/db?w=1", "the option w must not be set"),
            (
                "mongodb://h/db?DirectConnection=true",
                "the option DirectConnection must not be set",
            ),
            ("s3://", "the bucket is missing"),
            ("s3://b?colour=red", "unknown option \"colour\""),
            ("s3://b?endpoint=h:9000", "must begin with http"),
            ("s3://b/a//b", "the prefix may contain only"),
            ("s3://b?proxy=", "write proxy=http://host:port"),
            ("s3://b?proxy=proxy:3128", "write proxy=http://host:port"),
            ("gs://b?proxy=http://h:port", "write proxy=http://host:port"),
            ("az://c?proxy=socks5://h:1", "write proxy=http://host:port"),
            ("s3://b?asOf=2026-03-01T09:30:00", "with its zone"),
            ("gs://b?asOf=2026-03-01T09:30:00Z", "unknown option"),
            ("file:/a?asOf=2026-03-01T09:30:00Z", "s3://"),
            ("s3://id@b", "KEYID:SECRET"),
            ("s3://b?region=%2", "%25"),
            ("gs://", "the bucket is missing"),
            ("gs://b?region=x", "unknown option \"region\""),
            ("az:///p", "the container is missing"),
            ("az://c?key=secret", "supported options are account, keyFile"),
        ] {
            let refused = text.parse::<StoreUri>().unwrap_err();
            assert!(refused.contains(cure), "{text}: {refused}");
        }
    }

    #[test]
    fn a_proxy_that_cannot_be_one_is_refused_without_its_password() {
        let refused = "s3://b?proxy=http://user:hunter2@h:x".parse::<StoreUri>().unwrap_err();
        assert!(!refused.contains("hunter2"), "{refused}");
    }

    #[test]
    fn nothing_secret_is_shown() {
        for (text, shown) in [
            ("s3://ID:secret@b/p?credentialsFile=/secret", "s3://b/p"),
            ("s3://b?proxy=http://user:secret@proxy:3128", "s3://b"),
            ("s3://b", "s3://b"),
            ("gs://b/p?credentialsFile=/secret", "gs://b/p"),
            ("az://c?keyFile=/secret", "az://c"),
            (
                "mongodb://u:secret@h1,h2/db?tlsCertificateKeyFilePassword=secret",
                "mongodb://***@h1,h2/db",
            ),
            ("file:/a", "file:/a"),
        ] {
            let uri: StoreUri = text.parse().unwrap();
            assert_eq!(uri.to_string(), shown);
            assert_eq!(format!("{uri:?}"), shown);
        }
    }
}
