//! Releases of a small repository that has the project's own versioned files.

use tempfile::TempDir;

use super::*;
use crate::matrix::record::Record;

const PARTS: [&str; 2] = ["undo", "stores"];

struct Scratch {
    repository: Repository,
    _directory: TempDir,
}

impl Scratch {
    /// A repository of version 0.6.0 in which every part has passed.
    fn proven() -> Scratch {
        let directory = TempDir::new().unwrap();
        let root = directory.path().to_owned();
        let scratch = Scratch {
            repository: Repository { root },
            _directory: directory,
        };
        scratch.git(&["init"]);
        for (name, value) in [
            ("user.name", "test"),
            ("user.email", "test@example.com"),
            ("commit.gpgSign", "false"),
            ("tag.gpgSign", "false"),
        ] {
            scratch.git(&["config", name, value]);
        }

        let own = Repository::own();
        let present = Version::of_manifest(&own.read(MANIFEST).unwrap()).unwrap();
        for path in version::files() {
            let text = version::replaced(path, &own.read(path).unwrap(), present, "0.6.0".parse().unwrap());
            scratch.commit(path, &text);
        }
        scratch.commit("src/main.rs", "fn main() {}\n");
        scratch.commit(
            changelog::FILE,
            "# Changelog\n\n## 0.6.0 (unreleased)\n\n- [New](docs/new.md).\n",
        );
        for part in PARTS {
            scratch.record(part, |_| {});
        }
        scratch
    }

    fn git(&self, arguments: &[&str]) -> String {
        self.repository.git(arguments).unwrap()
    }

    fn commit(&self, path: &str, text: &str) {
        let file = self.repository.root.join(path);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, text).unwrap();
        self.git(&["add", path]);
        self.git(&["commit", "--message", path]);
    }

    fn record(&self, part: &str, change: impl FnOnce(&mut Record)) {
        let mut record = Record {
            has_passed: true,
            commit: self.git(&["rev-parse", "HEAD"]),
            has_changes: false,
            seconds: 1,
        };
        change(&mut record);
        self.commit(&Record::path(part), &record.to_string());
    }

    fn plan(&self, version: &str) -> Result<Plan> {
        plan(&self.repository, &PARTS, Some(version.parse()?))
    }

    #[track_caller]
    fn rejects(&self, version: &str, reason: &str) {
        let error = self.plan(version).err().expect("the release was planned").to_string();
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn a_release_sets_the_version_and_its_tag_passes_the_workflows_check() {
    let scratch = Scratch::proven();
    scratch.commit("docs/new.md", "# New\n");
    scratch.commit("README.md", "# Headwater\n");
    let notes = |tag| notes(&scratch.repository, &PARTS, tag, "https://files.example");
    assert!(notes("v0.6.0").is_err(), "a tag by hand has no section");

    carry_out(&scratch.repository, &scratch.plan("0.6.1").unwrap()).unwrap();
    assert_eq!(scratch.git(&["describe"]), "v0.6.1");
    assert_eq!(scratch.git(&["status", "--porcelain"]), "");
    assert_eq!(notes("v0.6.1").unwrap(), "- [New](https://files.example/docs/new.md).");
    assert!(notes("v0.6.0").is_err());

    scratch.rejects("0.6.1", "the tag v0.6.1 exists");
    scratch.commit("src/main.rs", "fn main() { todo() }\n");
    assert!(notes("v0.6.1").is_err());
}

#[test]
fn a_release_needs_a_passed_record_of_every_part() {
    let scratch = Scratch::proven();
    scratch.record("undo", |record| record.has_passed = false);
    scratch.rejects(
        "0.6.0",
        "undo: it has failed\nRun this, and commit tests/matrix: cargo xtask test --matrix undo",
    );

    scratch.record("undo", |record| record.has_changes = true);
    scratch.rejects("0.6.0", "undo: it ran with uncommitted changes");

    scratch.record("undo", |record| record.commit = "a".repeat(40));
    scratch.rejects("0.6.0", "which this clone lacks");

    // A name that moves would prove any sources.
    scratch.record("undo", |record| record.commit = "HEAD".to_owned());
    scratch.rejects("0.6.0", "undo: its record is unreadable");

    scratch.git(&["rm", &Record::path("undo")]);
    scratch.rejects("0.6.0", "commit or remove these changes first");
    scratch.git(&["commit", "--message", "remove"]);
    scratch.rejects("0.6.0", "undo: it has no record");
}

#[test]
fn a_record_proves_only_the_sources_that_it_ran_with() {
    for path in ["src/main.rs", "tests/README.md", "packaging/kubernetes/agents.yaml"] {
        let scratch = Scratch::proven();
        scratch.commit(path, "changed\n");
        scratch.record("undo", |_| {});
        scratch.rejects(
            "0.6.0",
            &format!("sources:\n  stores: {path} has changed since it ran\nRun"),
        );
    }

    let scratch = Scratch::proven();
    scratch.git(&["mv", "src/main.rs", "docs/main.rs"]);
    scratch.git(&["commit", "--message", "move"]);
    scratch.rejects("0.6.0", "src/main.rs has changed");
}

#[test]
fn a_release_keeps_the_feature_level_of_its_sources() {
    let scratch = Scratch::proven();
    for version in ["0.5.9", "0.7.0", "1.6.0"] {
        scratch.rejects(version, "only the last number");
    }
    let plan = scratch.plan("0.6.0").unwrap();
    assert!(plan.files.keys().eq([&changelog::FILE]));
}
