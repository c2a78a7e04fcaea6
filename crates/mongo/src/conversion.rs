//! The steps that make a lone server a replica set of one member, in words that can be pasted. Pure.

use headwater_model::shell;
use mongodb::bson::Document;
use mongodb::options::ServerAddress;

/// Why a standalone server cannot be backed up. Agents of all releases report it in these words.
pub const STANDALONE: &str = "the source is a standalone server: it has no oplog";

const DEFAULT_PORT: u16 = 27017;
const DEFAULT_DBPATH: &str = "/data/db";
const DEFAULT_SET: &str = "rs0";

/// What the steps depend on.
#[derive(Debug)]
pub struct Conversion {
    set: String,
    /// The address for the configuration. Without one, the server records its host name, which a container does not keep.
    member: String,
    /// Whether the connection string reaches the server at another port than its own.
    is_forwarded: bool,
    /// With access control, a member does not start without a key file. Without it, a key file would lock all clients out.
    key_file: Option<String>,
}

impl Conversion {
    /// `host` and `set` are those of the connection string. `options` is the field `parsed` of `getCmdLineOpts`, or `None` if the
    /// user may not read it.
    pub fn new(host: &str, set: Option<&str>, options: Option<&Document>) -> Conversion {
        let option = |section: &str, name: &str| options?.get_document(section).ok()?.get(name);
        let text = |section: &str, name: &str| option(section, name)?.as_str();

        let written_port = match ServerAddress::parse(host) {
            Ok(ServerAddress::Tcp { port, .. }) => port,
            _ => None,
        };
        let reached_port = i32::from(written_port.unwrap_or(DEFAULT_PORT));
        let own_port = option("net", "port").and_then(|port| port.as_i32());
        let own_port = own_port.unwrap_or(DEFAULT_PORT.into());
        let is_forwarded = options.is_some() && own_port != reached_port;
        let member = match written_port {
            _ if is_forwarded => format!("localhost:{own_port}"),
            Some(_) => host.to_owned(),
            None => format!("{host}:{DEFAULT_PORT}"),
        };

        // The data directory is the one place that every container keeps.
        let key_file = match options {
            None => Some("DBPATH/replica.key".to_owned()),
            Some(_) if text("security", "keyFile").is_some() => None,
            Some(_) if text("security", "authorization") == Some("enabled") => {
                let dbpath = text("storage", "dbPath").unwrap_or(DEFAULT_DBPATH);
                Some(shell::quoted(&format!("{}/replica.key", dbpath.trim_end_matches('/'))))
            }
            Some(_) => None,
        };

        let own_set = text("replication", "replSetName").or(text("replication", "replSet"));
        Conversion {
            set: own_set.or(set).unwrap_or(DEFAULT_SET).to_owned(),
            member,
            is_forwarded,
            key_file,
        }
    }

    /// The steps for a standalone server.
    pub fn restart_and_initiate(&self) -> String {
        let set = shell::quoted(&self.set);
        let restart = match &self.key_file {
            Some(file) => format!(
                "as the server's user, run `openssl rand -base64 48 > {file} && chmod 600 {file}`; restart the server with \
                 `--replSet {set} --keyFile {file}`"
            ),
            None => format!("restart the server with `--replSet {set}`"),
        };
        format!(
            "make it a replica set of one member: {restart}; then {}",
            self.initiate()
        )
    }

    /// The steps for a server whose set is not initiated.
    pub fn initiate(&self) -> String {
        let Conversion { set, member, .. } = self;
        self.in_mongosh(&format!(
            "rs.initiate({{_id: {set:?}, members: [{{_id: 0, host: {member:?}}}]}})"
        ))
    }

    /// The steps for the only member of a set, after its address has changed.
    pub fn readdress(&self) -> String {
        let member = &self.member;
        self.in_mongosh(&format!(
            "c = rs.conf(); c.members[0].host = {member:?}; rs.reconfig(c, {{force: true}})"
        ))
    }

    fn in_mongosh(&self, code: &str) -> String {
        let remark = if self.is_forwarded {
            ", and add directConnection=true for applications that reach it at another address"
        } else {
            ""
        };
        format!("run `{code}` in mongosh{remark}")
    }
}

#[cfg(test)]
mod tests {
    use mongodb::bson::doc;

    use super::*;

    #[test]
    fn a_key_file_is_advised_only_where_it_is_needed() {
        let key_file = |options: Option<Document>| Conversion::new("db", None, options.as_ref()).key_file;
        assert_eq!(key_file(Some(doc! {})), None);
        assert_eq!(
            key_file(Some(
                doc! { "security": { "authorization": "enabled", "keyFile": "k" } }
            )),
            None
        );
        assert_eq!(key_file(None).unwrap(), "DBPATH/replica.key");

        let mut options = doc! { "security": { "authorization": "enabled" } };
        assert_eq!(key_file(Some(options.clone())).unwrap(), "/data/db/replica.key");
        options.insert("storage", doc! { "dbPath": "/my data/" });
        assert_eq!(key_file(Some(options)).unwrap(), "'/my data/replica.key'");
    }

    #[test]
    fn the_member_gets_an_address_at_which_it_finds_itself() {
        for (host, options, member) in [
            ("mongo", doc! {}, "mongo:27017"),
            ("[::1]", doc! {}, "[::1]:27017"),
            ("db1:27018", doc! { "net": { "port": 27018 } }, "db1:27018"),
            ("db1:27018", doc! {}, "localhost:27017"),
        ] {
            assert_eq!(Conversion::new(host, None, Some(&options)).member, member);
        }
    }
}
