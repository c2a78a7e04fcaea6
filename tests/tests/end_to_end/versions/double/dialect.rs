//! How 9.0 answers otherwise than 8.0, with its strictest settings. Pure.

use std::collections::BTreeSet;

use bson::{Document, doc};

use super::viewless::{BUCKETS, Viewless};
use super::{name_of, results, text};

/// The code and the message of an error.
pub type RequestError = (i32, &'static str);

pub struct Dialect {
    pub release: Option<&'static str>,
    /// The address of the proxy, which drivers must find in the replica set.
    address: String,
    series: Viewless,
    /// Collections with the validation level `constraint`, which the real server has as `strict`.
    constrained: BTreeSet<String>,
}

impl Dialect {
    pub fn new(release: Option<&'static str>, address: String) -> Dialect {
        Dialect {
            release,
            address,
            series: Viewless::default(),
            constrained: BTreeSet::new(),
        }
    }

    /// The command for the real server.
    pub fn request(&mut self, asked: &Document) -> Result<Document, RequestError> {
        let (db, name, mut command) = (text(asked, "$db"), name_of(asked), asked.clone());
        let namespace = format!("{db}.{}", text(asked, name));
        // The proxy cannot read compressed messages.
        command.remove("compression");
        if self.release.is_none() {
            return Ok(command);
        }
        let is_read = matches!(name, "find" | "aggregate" | "count");
        if is_read && !asked.contains_key("maxTimeMS") {
            return Err((50, "operation exceeded time limit (defaultMaxTimeMS)"));
        }
        if name == "listCollections" && asked.contains_key("rawData") {
            return Err((13, "the role backup may not list collections with rawData"));
        }
        if name == "aggregate" && scans_without_hint(asked) {
            return Err((291, "the collection is larger than maxEstimatedScanBytes"));
        }
        if name == "create" && text(asked, "validationLevel") == "constraint" {
            self.constrained.insert(namespace.clone());
            command.insert("validationLevel", "strict");
        }
        if name == "renameCollection" && self.constrained.remove(text(asked, name)) {
            self.constrained.insert(text(asked, "to").to_owned());
        }
        self.series.request(&mut command)?;
        let is_enforced = text(&command, name).starts_with(BUCKETS) || self.constrained.contains(&namespace);
        if is_enforced && asked.get_bool("bypassDocumentValidation").unwrap_or(false) {
            return Err((2, "bypassDocumentValidation is not allowed for this collection"));
        }
        Ok(command)
    }

    /// Rewrites the reply of the real server.
    pub fn reply(&mut self, asked: &Document, reply: &mut Document) {
        if matches!(name_of(asked), "hello" | "isMaster" | "ismaster") {
            reply.extend(doc! { "hosts": [&self.address], "me": &self.address, "primary": &self.address });
        }
        let Some(release) = self.release else { return };
        match name_of(asked) {
            "buildInfo" => _ = reply.insert("version", format!("{release}.0")),
            "getParameter" => _ = reply.insert("featureCompatibilityVersion", doc! { "version": release }),
            "find" => {
                for row in results(reply).filter(|row| text(row, "_id") == "featureCompatibilityVersion") {
                    row.insert("version", release);
                }
            }
            "listIndexes" => {
                for index in results(reply).filter(|index| !index.contains_key("collation")) {
                    index.insert("collation", doc! { "locale": "simple" });
                }
            }
            "listCollections" => {
                for item in results(reply) {
                    let namespace = format!("{}.{}", text(asked, "$db"), text(item, "name"));
                    if self.constrained.contains(&namespace)
                        && let Ok(options) = item.get_document_mut("options")
                    {
                        options.insert("validationLevel", "constraint");
                    }
                }
            }
            _ => {}
        }
        self.series.reply(asked, reply);
    }
}

fn scans_without_hint(aggregate: &Document) -> bool {
    let first = aggregate
        .get_array("pipeline")
        .ok()
        .and_then(|stages| stages.first()?.as_document());
    first.is_some_and(|stage| stage.contains_key("$group")) && !aggregate.contains_key("hint")
}
