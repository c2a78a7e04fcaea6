//! Where the tables of a directory lie. Pure.

/// What a server itself keeps at the top of its directory, under a name that a database could have too. It empties `_tmp` at
/// each start, and takes the last two for marks of its own unfinished work.
const RESERVED: [&str; 4] = ["WiredTiger", "_tmp", "_repair_incomplete", "_wt_table_checks"];

/// The settings of a server that decide in which subdirectories its tables lie. A server starts only on a directory that was
/// written with the settings that it has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Subdirectories {
    /// `storage.directoryPerDB`.
    pub per_database: bool,
    /// `storage.wiredTiger.engineConfig.directoryForIndexes`.
    pub for_indexes: bool,
}

impl Subdirectories {
    /// How the name of a table begins. `kind` is `collection` or `index`.
    pub(crate) fn prefix(self, db: &str, kind: &str) -> String {
        let mut prefix = String::new();
        if self.per_database {
            prefix.extend(db.bytes().map(|byte| match byte {
                b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' | b'_' => char::from(byte).to_string(),
                _ => format!(".{byte:02}"),
            }));
            prefix.push('/');
        }
        prefix + kind + if self.for_indexes { "/" } else { "-" }
    }

    /// Whether a database can be written with these settings: its subdirectory must not have a reserved name.
    pub fn allows(self, db: &str) -> bool {
        !self.per_database || !RESERVED.contains(&db)
    }

    /// The options of mongod for these settings.
    pub fn arguments(self) -> impl Iterator<Item = &'static str> {
        let per_database = self.per_database.then_some("--directoryperdb");
        per_database
            .into_iter()
            .chain(self.for_indexes.then_some("--wiredTigerDirectoryForIndexes"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_has_the_directory_that_a_server_gives_it() {
        let prefix = |per_database, for_indexes| {
            Subdirectories {
                per_database,
                for_indexes,
            }
            .prefix("my-ü_2", "index")
        };
        assert_eq!(
            [
                prefix(false, false),
                prefix(false, true),
                prefix(true, false),
                prefix(true, true)
            ],
            ["index-", "index/", "my.45.195.188_2/index-", "my.45.195.188_2/index/"]
        );
    }
}
