//! From which member of a replica set to read, according to `readPreference`, `readPreferenceTags` and `maxStalenessSeconds`.

use std::collections::HashMap;
use std::time::Duration;

use mongodb::options::{ReadPreference, ReadPreferenceOptions};

type Tags = HashMap<String, String>;

/// Which members may be read from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    Primary,
    PrimaryPreferred,
    /// Also used for `secondary`: if every secondary is down, reading from the primary is better than no backup.
    #[default]
    SecondaryPreferred,
    Nearest,
}

/// Which member to read from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    mode: Mode,
    /// Sets of tags in order of preference: the first one with a matching member counts. The empty set at the end,
    /// which means any member, is left out.
    tags: Vec<Tags>,
    staleness: Option<Duration>,
}

impl Reading {
    /// Interprets the three options, and adds a remark for each that is left out. `heartbeat` is the interval at which
    /// the driver checks its servers; it limits how exactly the driver knows how far a member lags.
    pub(crate) fn read(
        preference: Option<&str>,
        tags: &[String],
        staleness: Option<&str>,
        heartbeat: Option<u64>,
        remarks: &mut Vec<String>,
    ) -> Reading {
        let mut reading = Reading::default();
        match preference.map(str::to_lowercase).as_deref() {
            None | Some("secondary" | "secondarypreferred") => {}
            Some("primary") => reading.mode = Mode::Primary,
            Some("primarypreferred") => reading.mode = Mode::PrimaryPreferred,
            Some("nearest") => reading.mode = Mode::Nearest,
            Some(_) => remarks.push(
                "readPreference is ignored: it must be primary, primaryPreferred, secondary, secondaryPreferred or \
                 nearest"
                    .to_owned(),
            ),
        }

        for set in tags {
            match tag_set(set) {
                _ if reading.mode == Mode::Primary => {
                    remarks.push("readPreferenceTags is ignored: readPreference=primary does not use tags".to_owned());
                }
                Some(set) if !set.is_empty() => reading.tags.push(set),
                Some(_) => {}
                None => {
                    remarks.push("readPreferenceTags is ignored: tags are written as name:value,name:value".to_owned())
                }
            }
        }

        // The driver rejects less than 90 s, and less than its heartbeat interval plus 10 s, the time between writes of
        // an idle primary.
        let least = (heartbeat.unwrap_or(10_000).div_ceil(1000) + 10).max(90);
        match staleness.map(str::parse::<i64>) {
            None | Some(Ok(-1)) => {}
            Some(Ok(seconds)) if seconds >= 0 && seconds.unsigned_abs() >= least && reading.mode != Mode::Primary => {
                reading.staleness = Some(Duration::from_secs(seconds.unsigned_abs()));
            }
            Some(_) => remarks.push(format!(
                "maxStalenessSeconds is ignored: it must be an integer of at least {least}, and readPreference must \
                 not be primary"
            )),
        }
        reading
    }

    /// The preference for the driver: members with the requested tags if there are any, else any member.
    pub fn preference(&self) -> ReadPreference {
        let mut tags = self.tags.clone();
        if !tags.is_empty() {
            tags.push(Tags::new());
        }

        let options = self.options(tags);
        match self.mode {
            Mode::Primary => ReadPreference::Primary,
            Mode::PrimaryPreferred => ReadPreference::PrimaryPreferred { options },
            Mode::SecondaryPreferred => ReadPreference::SecondaryPreferred { options },
            Mode::Nearest => ReadPreference::Nearest { options },
        }
    }

    /// The preference for only the members with the requested tags; `None` if any member will do.
    pub fn tagged_only(&self) -> Option<ReadPreference> {
        if self.tags.is_empty() {
            return None;
        }
        let options = self.options(self.tags.clone());
        match self.mode {
            Mode::Primary | Mode::PrimaryPreferred => None,
            Mode::SecondaryPreferred => Some(ReadPreference::Secondary { options }),
            Mode::Nearest => Some(ReadPreference::Nearest { options }),
        }
    }

    fn options(&self, tags: Vec<Tags>) -> Option<ReadPreferenceOptions> {
        if tags.is_empty() && self.staleness.is_none() {
            return None;
        }
        let mut options = ReadPreferenceOptions::default();
        options.tag_sets = if tags.is_empty() { None } else { Some(tags) };
        options.max_staleness = self.staleness;
        Some(options)
    }
}

fn tag_set(text: &str) -> Option<Tags> {
    let tags = text.split(',').filter(|tag| !tag.is_empty());
    tags.map(|tag| {
        let (name, value) = tag.split_once(':')?;
        Some((name.trim().to_owned(), value.trim().to_owned()))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(preference: Option<&str>, tags: &[&str], staleness: Option<&str>) -> (Reading, usize) {
        let mut remarks = Vec::new();
        let tags: Vec<String> = tags.iter().map(|set| (*set).to_owned()).collect();
        let reading = Reading::read(preference, &tags, staleness, None, &mut remarks);
        (reading, remarks.len())
    }

    #[test]
    fn a_backup_reads_from_a_secondary_by_default() {
        let any = ReadPreference::SecondaryPreferred { options: None };
        assert_eq!(read(None, &[], None).0.preference(), any);
        assert_eq!(read(Some("secondary"), &[], None).0.preference(), any);
        assert_eq!(read(Some("PRIMARY"), &[], None).0.preference(), ReadPreference::Primary);
    }

    #[test]
    fn members_with_the_tags_come_first_and_any_other_after_them() {
        let (reading, remarks) = read(Some("secondary"), &["use:backup,dc:ny", ""], Some("120"));
        let wanted =
            Tags::from([("use", "backup"), ("dc", "ny")].map(|(name, value)| (name.to_owned(), value.to_owned())));
        let ReadPreference::SecondaryPreferred { options: Some(options) } = reading.preference() else {
            panic!("{reading:?}");
        };
        assert_eq!(options.tag_sets, Some(vec![wanted.clone(), Tags::new()]));
        assert_eq!(options.max_staleness, Some(Duration::from_secs(120)));
        let Some(ReadPreference::Secondary { options: Some(options) }) = reading.tagged_only() else {
            panic!("{reading:?}");
        };
        assert_eq!((options.tag_sets, remarks), (Some(vec![wanted]), 0));
    }

    #[test]
    fn options_that_cannot_be_honoured_are_reported() {
        for (preference, tags, staleness) in [
            (Some("often"), vec![], None),
            (Some("primary"), vec!["use:backup"], None),
            (None, vec!["backup"], None),
            (None, vec![], Some("-2")),
            (None, vec![], Some("60")),
            (Some("primary"), vec![], Some("120")),
        ] {
            let (reading, remarks) = read(preference, &tags, staleness);
            assert_eq!(remarks, 1, "{preference:?} {tags:?} {staleness:?}");
            assert_eq!(reading.tagged_only(), None);
        }
    }
}
