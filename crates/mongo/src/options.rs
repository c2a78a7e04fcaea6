//! Selects the options of a connection string that the driver gets: those that it knows, with values that it accepts.
//! It adds a remark for each option that is left out, and rejects contradictions.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use crate::known::{self, Kind};
use crate::login_source;
use crate::pieces::Pieces;
use crate::reading::Reading;

/// The selected options.
#[derive(Clone, Default)]
pub struct Options {
    /// By name in lower case. In this order `tls` comes before the options that depend on it, as the driver requires.
    pub values: BTreeMap<String, String>,
    /// One sentence for each option that was left out.
    pub remarks: Vec<String>,
    /// From which member to read.
    pub reading: Reading,
    /// Whether it names a supported compressor, or turns compression off.
    pub chooses_compression: bool,
    /// The value of [`login_source::OPTION`].
    pub record: Option<String>,
}

/// Options with secret values, in lower case. If such a value contains an unescaped `&`, the rest of the secret looks
/// like another option.
const SECRET: [&str; 3] = [
    "authmechanismproperties",
    "proxypassword",
    "tlscertificatekeyfilepassword",
];
/// An invalid value of these options is an error. If they were left out, the connection could be unprotected, or go elsewhere.
const STRICT: [&str; 4] = ["authsource", "proxyhost", "proxyport", "tls"];
/// Options that exclude each other, whatever their values. In lower case.
const EXCLUSIVE: [(&str, &[&str]); 3] = [
    (
        "tlsinsecure",
        &[
            "tlsallowinvalidcertificates",
            "tlsallowinvalidhostnames",
            "tlsdisablecertificaterevocationcheck",
            "tlsdisableocspendpointcheck",
        ],
    ),
    (
        "tlsallowinvalidcertificates",
        &["tlsdisablecertificaterevocationcheck", "tlsdisableocspendpointcheck"],
    ),
    ("tlsdisablecertificaterevocationcheck", &["tlsdisableocspendpointcheck"]),
];
const COMPRESSORS: [&str; 3] = ["snappy", "zlib", "zstd"];

/// Reads the options of a connection string.
pub fn choose(pieces: &Pieces<'_>) -> Result<Options, String> {
    let mut options = Options::default();
    let mut given = Given::default();
    given.read(pieces.options, &mut options.remarks)?;
    options.record = given.record.take();

    for (name, others) in EXCLUSIVE {
        if given.values.contains_key(name)
            && let Some(other) = others.iter().find(|other| given.values.contains_key(**other))
        {
            return Err(format!(
                "{} and {} are mutually exclusive: use one of them",
                documented_name(name),
                documented_name(other)
            ));
        }
    }

    for (name, value) in &given.values {
        options.add(name, value)?;
    }

    let heartbeat = options
        .values
        .get("heartbeatfrequencyms")
        .and_then(|ms| ms.parse().ok());
    let given_value = |name: &str| given.values.get(name).map(String::as_str);
    options.reading = Reading::read(
        given_value("readpreference"),
        &given.tags,
        given_value("maxstalenessseconds"),
        heartbeat,
        &mut options.remarks,
    );

    options.check_hosts(pieces)?;
    options.check_proxy()?;
    options.remove_ineffective();
    Ok(options)
}

/// The options in the string, each name once.
#[derive(Default)]
struct Given {
    values: BTreeMap<String, String>,
    tags: Vec<String>,
    record: Option<String>,
}

impl Given {
    fn read(&mut self, text: &str, remarks: &mut Vec<String>) -> Result<(), String> {
        // After an unescaped & in a secret, its rest looks like further options, whose names must not be shown.
        let mut last_secret_option = None;
        let mut by_former_name = Vec::new();
        for (at, option) in text.split('&').enumerate().filter(|(_, option)| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            if name == login_source::OPTION {
                self.record = Some(value.to_owned());
                continue;
            }

            let current_name = known::current_name(name);
            let display_name = match (known::find(&current_name), last_secret_option) {
                (Some((known, _)), _) => known.to_owned(),
                (None, Some(last_secret_option)) => {
                    format!("what follows {last_secret_option} (write & as %26 in its value)")
                }
                (None, None) if is_a_name(name) => name.to_owned(),
                (None, None) => format!("option {}", at + 1),
            };

            if !option.contains('=') {
                return Err(format!("{display_name} is not a 'key=value' pair"));
            }
            if SECRET.contains(&current_name.as_str()) {
                last_secret_option = Some(documented_name(&current_name));
            }
            if known::find(&current_name).is_none() {
                remarks.push(format!("{display_name} is ignored: MongoDB has no such option"));
                continue;
            }

            let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
            if current_name == "readpreferencetags" {
                self.tags.push(value);
                continue;
            }

            let is_former = name.to_lowercase() != current_name;
            match self.values.get(&current_name) {
                None => {}
                Some(other) if current_name == "tls" && other.eq_ignore_ascii_case(&value) => continue,
                Some(_) if current_name == "tls" => {
                    return Err("tls and ssl contradict each other: use only tls".to_owned());
                }
                Some(_) if current_name.starts_with("proxy") => return Err(format!("{display_name} is given twice")),
                Some(_) if is_former => {
                    remarks.push(format!("{name} is ignored: {display_name} takes its place"));
                    continue;
                }
                Some(_) if by_former_name.contains(&current_name) => {
                    remarks.push(format!(
                        "a former name of {display_name} is ignored: {display_name} takes its place"
                    ));
                }
                Some(_) => remarks.push(format!("{display_name} is given more than once: the last one is used")),
            }
            if is_former {
                by_former_name.push(current_name.clone());
            }
            self.values.insert(current_name, value);
        }
        Ok(())
    }
}

/// Whether a text looks like the name of an option, and not like a part of something else.
fn is_a_name(text: &str) -> bool {
    const LONGEST: usize = 48;
    !text.is_empty()
        && text.len() <= LONGEST
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'))
}

/// The name of an option as in the documentation.
fn documented_name(name: &str) -> &'static str {
    known::find(name).map_or("an option", |(documented_name, _)| documented_name)
}

impl Options {
    fn add(&mut self, name: &str, value: &str) -> Result<(), String> {
        let Some((documented_name, kind)) = known::find(name) else {
            return Ok(());
        };

        let validated = match kind {
            Kind::Reading => return Ok(()),
            Kind::Unused(_) if value.eq_ignore_ascii_case("false") => return Ok(()),
            Kind::Unused(reason) => Err(reason.to_owned()),
            Kind::Compressors if matches!(value.to_lowercase().as_str(), "disabled" | "none") => {
                self.chooses_compression = true;
                return Ok(());
            }
            Kind::Compressors => self.compressors(value),
            Kind::Text if name == "w" && value.parse::<i64>().is_ok_and(|w| !(0..=50).contains(&w)) => {
                // A replica set has at most fifty members.
                Err("it must be majority, a number from 0 to 50 or the name of a custom write concern".to_owned())
            }
            _ => kind.read(value),
        };

        match validated {
            Ok(value) => {
                self.values.insert(name.to_owned(), value);
            }
            Err(reason) if STRICT.contains(&name) => return Err(format!("{documented_name}: {reason}")),
            Err(reason) => self.remarks.push(format!("{documented_name} is ignored: {reason}")),
        }
        Ok(())
    }

    fn compressors(&mut self, value: &str) -> Result<String, String> {
        let asked = value.split(',').map(|name| name.trim().to_lowercase());
        let (known, unknown): (Vec<_>, Vec<_>) = asked.partition(|name| COMPRESSORS.contains(&name.as_str()));
        self.chooses_compression = !known.is_empty();
        match (known.is_empty(), unknown.is_empty()) {
            (true, _) => Err("supported compressors are zstd, zlib and snappy".to_owned()),
            (false, true) => Ok(known.join(",")),
            (false, false) => {
                self.remarks
                    .push("only the compressors zstd, zlib and snappy are supported; others are ignored".to_owned());
                Ok(known.join(","))
            }
        }
    }

    fn has_value(&self, name: &str, value: &str) -> bool {
        self.values.get(name).is_some_and(|found| found == value)
    }

    /// Checks that options about hosts fit the hosts.
    fn check_hosts(&self, pieces: &Pieces<'_>) -> Result<(), String> {
        let direct = self.has_value("directconnection", "true");
        let balanced = self.has_value("loadbalanced", "true");
        let limits_hosts = self.values.get("srvmaxhosts").is_some_and(|hosts| hosts != "0");
        let names_set = self.values.contains_key("replicaset");
        let several_hosts = pieces.hosts.len() > 1;

        let conflicts = [
            (
                direct && several_hosts,
                "directConnection=true requires a single host: specify only one, or omit the option",
            ),
            (
                direct && pieces.srv,
                "directConnection=true cannot be used with mongodb+srv: write mongodb:// and one host",
            ),
            (
                balanced && several_hosts,
                "loadBalanced=true takes one host, that of the load balancer",
            ),
            (
                balanced && direct,
                "loadBalanced=true and directConnection=true are mutually exclusive",
            ),
            (
                balanced && names_set,
                "loadBalanced=true and replicaSet are mutually exclusive",
            ),
            (limits_hosts && !pieces.srv, "srvMaxHosts requires mongodb+srv: omit it"),
            (
                limits_hosts && names_set,
                "srvMaxHosts and replicaSet are mutually exclusive",
            ),
            (
                limits_hosts && balanced,
                "srvMaxHosts and loadBalanced=true are mutually exclusive",
            ),
            (
                self.values.contains_key("srvservicename") && !pieces.srv,
                "srvServiceName requires mongodb+srv: omit it",
            ),
        ];

        for (applies, reason) in conflicts {
            if applies {
                return Err(reason.to_owned());
            }
        }
        Ok(())
    }

    fn check_proxy(&self) -> Result<(), String> {
        let has = |name: &str| self.values.contains_key(name);
        let needs_host = ["proxyport", "proxyusername", "proxypassword"]
            .into_iter()
            .find(|name| has(name));
        match needs_host {
            Some(name) if !has("proxyhost") => Err(format!("{} needs proxyHost", documented_name(name))),
            _ if has("proxyusername") != has("proxypassword") => {
                Err("proxyUsername and proxyPassword require each other: set both or neither".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Removes options that have no effect, and those that the driver would reject in combination with others.
    fn remove_ineffective(&mut self) {
        if self.has_value("srvmaxhosts", "0") {
            self.values.remove("srvmaxhosts");
        }
        if self.has_value("w", "0") && self.has_value("journal", "true") {
            self.values.remove("w");
            self.remarks
                .push("w is ignored: journal=true requires an acknowledgement, which w=0 disables".to_owned());
        }
        if self.has_value("tls", "false") {
            let is_about_tls = |name: &str| name.starts_with("tls") && name != "tls";
            for (name, _) in self.values.extract_if(.., |name, _| is_about_tls(name)) {
                self.remarks
                    .push(format!("{} is ignored: tls=false", documented_name(&name)));
            }
        }
    }
}
