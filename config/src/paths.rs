//! Finds the files that open a store, where a settings file names them by relative paths: master keys, and the files in the options
//! of a store's URI.
//!
//! Such a path has always been relative to the working directory, and stays so if the file is there. Otherwise it is relative to
//! the settings file.

use std::collections::BTreeMap;
use std::path::Path;

use headwater_model::written;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::copies::written_copies;
use crate::file::FileValue;
use crate::keys::{ENCRYPTION_MASTER_KEY_FILE, STORE_COPIES, STORE_OPLOG_URI, STORE_SYNC_URI, STORE_URI};

/// In a settings file with this line, paths are always relative to that file, even if the working directory has files of the same
/// names. It is a comment, so that earlier releases can read such a file too.
pub const SELF_CONTAINED: &str = "# headwater: files are beside this one";

/// Rewrites the options of a URI that name files. `change` gets the name and the path of each, and returns a new path or `None`.
pub fn with_files(uri: &str, mut change: impl FnMut(&str, &str) -> Option<String>) -> String {
    let Some((address, options)) = uri.split_once('?') else {
        return uri.to_owned();
    };

    let mut rewrite = |option: &str| {
        let (name, path) = option.split_once('=').filter(|(name, _)| names_file(name))?;
        let path = change(name, &percent_decode_str(path).decode_utf8_lossy())?;
        let escaped = const { &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_') };
        Some(format!("{name}={}", utf8_percent_encode(&path, escaped)))
    };
    let options = options
        .split('&')
        .map(|option| rewrite(option).unwrap_or_else(|| option.to_owned()));
    format!("{address}?{}", Vec::from_iter(options).join("&"))
}

fn names_file(option: &str) -> bool {
    let option = option.to_ascii_lowercase();
    option.ends_with("file") && option != "profile"
}

/// Changes the paths among the values of the settings file `name`, so that they lead from the working directory to their files.
pub(crate) fn locate(
    values: &mut BTreeMap<&'static str, FileValue>,
    name: &str,
    text: &str,
    exists: &dyn Fn(&Path) -> bool,
) {
    let is_self_contained = text.lines().any(|line| line.trim() == SELF_CONTAINED);
    // The path relative to the settings file, or `None` if it stays as written.
    let relocate = |path: &str| {
        let beside_settings = Path::new(name).parent()?.join(path);
        let is_meant = is_self_contained || (!exists(Path::new(path)) && exists(&beside_settings));
        (is_meant && !path.is_empty()).then(|| beside_settings.display().to_string())
    };
    let relocate_in_uri = |uri: &str| with_files(written::value(uri), |_, path| relocate(path));

    if let Some(value) = values.get_mut(ENCRYPTION_MASTER_KEY_FILE.path)
        && let Some(path) = relocate(written::value(&value.text))
    {
        value.text = path;
    }

    for key in [STORE_URI, STORE_OPLOG_URI, STORE_SYNC_URI] {
        if let Some(value) = values.get_mut(key.path) {
            value.text = relocate_in_uri(&value.text);
        }
    }

    // An invalid list is skipped here. Its error is reported when the setting is parsed.
    if let Some(value) = values.get_mut(STORE_COPIES.path)
        && let Ok(mut copies) = written_copies(&value.text)
    {
        for copy in &mut copies {
            copy.uri = relocate_in_uri(&copy.uri);
        }
        value.text = serde_json::json!(copies).to_string();
    }
}

#[cfg(test)]
mod tests {
    use headwater_model::StoreUri;

    use super::*;
    use crate::{MasterKeySource, Settings, Sources};

    #[test]
    fn a_file_in_the_working_directory_keeps_its_precedence_unless_the_settings_rule_that_out() {
        const BESIDE: &str = "/a & b%/secret";
        for (first_line, existing, expected) in [
            ("", &["secret", BESIDE][..], "secret"),
            ("", &[BESIDE], BESIDE),
            ("", &[], "secret"),
            (SELF_CONTAINED, &["secret", BESIDE], BESIDE),
        ] {
            let text = format!(
                "{first_line}\nencryption:\n  masterKeyFile: secret\nstore:\n  uri: s3://a?profile=secret&caFile=secret\n  \
                 copies:\n  - name: b\n    uri: s3://b?caFile=secret&profile=secret\n"
            );
            let sources = Sources {
                flags: Vec::new(),
                env: &|_| None,
                exists: &|path| existing.iter().any(|one| path == Path::new(one)),
                file: Some(("/a & b%/recovery.yaml", &text)),
            };

            let settings = Settings::resolve(&sources).unwrap();
            assert_eq!(settings.master_keys, Some(MasterKeySource::File(expected.into())));
            for store in [&settings.store, &settings.copies[0].uri] {
                let StoreUri::S3(bucket) = store else { panic!("{store}") };
                assert_eq!(bucket.ca_file, Some(expected.into()));
                assert_eq!(bucket.profile.as_deref(), Some("secret"));
            }
        }
    }
}
