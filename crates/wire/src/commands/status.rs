//! What clients ask about the server itself. It has the version of the source, since dumps record it.

use bson::{DateTime, RawArrayBuf, RawDocumentBuf, rawdoc};
use headwater_model::limits;
use headwater_model::server_version::ServerVersion;
use headwater_query::REAL_SERVER;
use serde_json::json;

use super::Command;
use crate::error::{Code, Result};
use crate::server::Server;

/// The numbers of the source's version.
pub fn version(server: &Server) -> [i32; 3] {
    let version = ServerVersion::parse(&server.remote.catalog.version).unwrap_or_default();
    [version.major, version.minor, version.patch.unwrap_or(0)].map(|number| i32::try_from(number).unwrap_or(0))
}

/// The wire version of the source's major release.
pub fn wire_version(server: &Server) -> i32 {
    match version(server)[0] {
        ..=4 => 9,
        5 => 13,
        6 => 17,
        7 => 21,
        _ => 25,
    }
}

pub fn build_info(server: &Server) -> RawDocumentBuf {
    let [major, minor, patch] = version(server);
    rawdoc! {
        "version": server.remote.catalog.version.as_str(),
        "versionArray": [major, minor, patch, 0],
        "headwaterVersion": env!("CARGO_PKG_VERSION"),
        "modules": [],
        "bits": 64,
        "maxBsonObjectSize": limits::DOCUMENT_MAX_BYTES as i32,
    }
}

pub fn answer(command: &Command<'_>) -> Result<RawDocumentBuf> {
    let server = command.server;
    let now = DateTime::from_millis(server.remote.host.clock.now_ms());
    Ok(match command.name {
        "getParameter" if command.get("featureCompatibilityVersion").is_some() => {
            let [major, minor, _] = version(server);
            rawdoc! { "featureCompatibilityVersion": { "version": format!("{major}.{minor}") } }
        }
        // mongodump asks for it before it dumps users. It has been 5 since MongoDB 3.0.
        "getParameter" if command.get("authSchemaVersion").is_some() => rawdoc! { "authSchemaVersion": 5 },
        "getParameter" => return Err(Code::InvalidOptions.because("no option found to get")),
        "getLog" => startup_warnings(server, now),
        "getCmdLineOpts" => rawdoc! { "argv": ["headwater", "open"], "parsed": {} },
        "hostInfo" => rawdoc! {
            "system": { "currentTime": now, "cpuArch": std::env::consts::ARCH },
            "os": { "type": std::env::consts::OS },
            "extra": {},
        },
        "serverStatus" => rawdoc! {
            "process": "headwater",
            "version": server.remote.catalog.version.as_str(),
            "uptime": server.started.elapsed().as_secs_f64(),
            "localTime": now,
            "storageEngine": { "name": "headwater", "readOnly": true },
        },
        "replSetGetStatus" | "replSetGetConfig" => {
            return Err(Code::NoReplicationEnabled.because("not running with --replSet"));
        }
        name => return Err(Code::CommandNotFound.because(format!("no such command: '{name}'; {REAL_SERVER}"))),
    })
}

/// mongosh shows these lines when it connects.
fn startup_warnings(server: &Server, now: DateTime) -> RawDocumentBuf {
    let greeting = [format!("This is {}. It is read-only.", server.title)];
    let time = json!({ "$date": now.try_to_rfc3339_string().unwrap_or_default() });
    let line = |text| json!({ "t": time, "s": "W", "c": "CONTROL", "id": 1, "ctx": "open", "msg": text }).to_string();
    let lines: Vec<_> = greeting
        .iter()
        .chain(&server.remote.catalog.remarks)
        .map(line)
        .collect();
    rawdoc! { "totalLinesWritten": lines.len() as i32, "log": RawArrayBuf::from_iter(lines) }
}
