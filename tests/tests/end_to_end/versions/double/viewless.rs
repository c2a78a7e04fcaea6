//! Time series as 9.0 shows them: one collection under the user's name, with buckets only for commands that have `rawData`.
//! The real server has a view and a collection of buckets for each. Pure.

use std::collections::BTreeMap;

use bson::{Bson, Document, doc};

use super::dialect::RequestError;
use super::{batch, name_of, results, text};

pub const BUCKETS: &str = "system.buckets.";

/// The series that were created through the double, by name. Tests have them in one database.
#[derive(Default)]
pub struct Viewless(BTreeMap<String, Series>);

struct Series {
    fixed_bucketing: Bson,
    /// Known from the first listing on.
    uuid: Option<Bson>,
}

impl Viewless {
    pub fn request(&mut self, command: &mut Document) -> Result<(), RequestError> {
        let name = name_of(command).to_owned();
        let collection = text(command, &name).to_owned();
        // Cursors keep the name that the real server gave them.
        if collection.starts_with(BUCKETS) && name != "killCursors" {
            return Err((115, "commands on system.buckets are not supported; use rawData"));
        }
        if name == "create"
            && let Ok(options) = command.get_document_mut("timeseries")
        {
            let fixed_bucketing = options.remove("fixedBucketing").unwrap_or(Bson::Boolean(true));
            self.0.insert(
                collection.clone(),
                Series {
                    fixed_bucketing,
                    uuid: None,
                },
            );
        }
        // A series is listed by its own name, and the real server has its definition under that of the buckets.
        if name == "listCollections"
            && let Ok(filter) = command.get_document_mut("filter")
            && let Ok(names) = filter
                .get_document_mut("name")
                .and_then(|name| name.get_array_mut("$in"))
        {
            let series = names
                .iter()
                .filter_map(Bson::as_str)
                .filter(|name| self.0.contains_key(*name));
            let buckets: Vec<Bson> = series.map(|name| format!("{BUCKETS}{name}").into()).collect();
            names.extend(buckets);
        }
        let prefix = if command.remove("rawData").is_some() {
            BUCKETS
        } else {
            ""
        };
        let mut all = self.0.iter();
        let meant = all.find(|(known, series)| **known == collection || series.uuid.as_ref() == command.get(&name));
        if let Some((series, _)) = meant {
            command.insert(name, format!("{prefix}{series}"));
        }
        Ok(())
    }

    pub fn reply(&mut self, asked: &Document, reply: &mut Document) {
        if text(asked, "$db") == "local" {
            results(reply).for_each(|entry| self.entry(entry));
        } else if name_of(asked) == "listCollections"
            && let Some(items) = batch(reply)
        {
            items.retain(|item| {
                item.as_document()
                    .is_some_and(|item| text(item, "type") != "timeseries")
            });
            results(reply).for_each(|item| self.item(item));
        }
    }

    fn item(&mut self, item: &mut Document) {
        let Some(name) = text(item, "name").strip_prefix(BUCKETS).map(str::to_owned) else {
            return;
        };
        if let (Some(series), Ok(info)) = (self.0.get_mut(&name), item.get_document("info")) {
            series.uuid = info.get("uuid").cloned();
        }
        item.extend(doc! { "name": &name, "type": "timeseries" });
        if let Ok(options) = item.get_document_mut("options") {
            self.options(&name, options);
            options.remove("clusteredIndex");
        }
    }

    fn options(&self, name: &str, options: &mut Document) {
        options.remove("validator");
        if let (Some(series), Ok(bucketing)) = (self.0.get(name), options.get_document_mut("timeseries")) {
            bucketing.insert("fixedBucketing", series.fixed_bucketing.clone());
        }
    }

    fn entry(&self, entry: &mut Document) {
        let namespace = text(entry, "ns").to_owned();
        let Ok(body) = entry.get_document_mut("o") else { return };
        let command = name_of(body).to_owned();
        if namespace.contains(BUCKETS) {
            entry.extend(doc! { "ns": namespace.replace(BUCKETS, ""), "isTimeseries": true });
        } else if text(body, "viewOn").starts_with(BUCKETS) {
            entry.extend(doc! { "op": "n", "ns": "", "o": { "msg": "a series has no view" } });
        } else if let Some(name) = text(body, &command).strip_prefix(BUCKETS).map(str::to_owned) {
            self.options(&name, body);
            body.insert(command, name);
            entry.extend(doc! { "isTimeseries": true, "versionContext": { "OFCV": "9.0" } });
        }
    }
}
