//! The connection strings in MongoDB's driver specifications: every valid one must be accepted, every other refused.
//! The files are not part of this project; the test looks for them beside it.

use std::path::{Path, PathBuf};

use headwater_mongo::{ConnectionString, check};
use serde_json::Value;

/// What is rejected although the specification accepts it, with a word of the reason. A login by OIDC cannot work without its
/// audience, which the specification drops with a warning if it has a comma.
const REFUSED: [(&str, &str); 2] = [
    ("GSSAPI", "GSSAPI"),
    ("TOKEN_RESOURCE:mongodb://host1%2Chost2", "comma"),
];

fn files() -> Vec<PathBuf> {
    let specs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../shared/driver-specs");
    let folders = ["connection-string", "uri-options"].map(|name| specs.join(name));
    let files = folders.iter().flat_map(|folder| {
        std::fs::read_dir(folder).unwrap_or_else(|error| panic!("cannot list {}: {error}", folder.display()))
    });
    files.map(|file| file.unwrap().path()).collect()
}

#[tokio::test]
async fn every_string_is_judged_as_the_specification_says() {
    let (mut judged, mut wrong) = (0, Vec::new());
    for file in files() {
        let text: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        for case in text["tests"].as_array().unwrap() {
            let (uri, valid) = (case["uri"].as_str().unwrap(), case["valid"] == true);
            judged += 1;
            let found = check(uri);
            let refused = REFUSED.iter().find(|(part, _)| uri.contains(part)).filter(|_| valid);
            let right = match (&found, refused) {
                (Err(reason), Some((_, word))) => reason.contains(word),
                (Ok(remarks), None) => valid && (case["warning"] != true || !remarks.is_empty()),
                (found, _) => !valid && found.is_err(),
            };
            if !right {
                wrong.push(format!("{uri}: {found:?}"));
            }
            // The driver must accept the result. Strings that need a DNS record are skipped.
            if let Ok(parsed) = ConnectionString::parse(uri)
                && !parsed.is_srv()
                && let Err(error) = parsed.options().await
            {
                wrong.push(format!("{uri}: {error}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{} of {judged}:\n{}", wrong.len(), wrong.join("\n"));
    assert!(judged > 0, "the specification has no case");
}
