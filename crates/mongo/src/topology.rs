//! If the driver finds no usable server, its error is a dump of all it knows. This module turns that into a sentence.

/// The state of a server that runs with `--replSet` and is no member. Its `hello` does not show the reason.
pub const WITHOUT_SET: &str = "its replica set is not initiated, or does not list its present address";
const OF_ANOTHER_SET: &str = "none of the hosts belongs to the replica set";

/// Whether a sentence of [`plain`] is about a server that has answered, and that the driver ignores.
pub fn names_outsider(sentence: &str) -> bool {
    sentence.contains(WITHOUT_SET) || sentence.contains(OF_ANOTHER_SET)
}

/// A server in the dump.
struct Server<'a> {
    address: &'a str,
    kind: &'a str,
    /// Why it does not answer.
    error: Option<String>,
}

/// The driver's message, with the dump replaced by a sentence.
pub fn plain(message: &str) -> String {
    const DUMP: &str = "Topology: { ";
    let Some((before, dump)) = message.split_once(DUMP) else {
        return message.to_owned();
    };
    let sentence = sentence(dump);
    match before.find("Server selection timeout") {
        Some(at) => format!("{}{sentence}", &before[..at]),
        None => format!("{before}{sentence}"),
    }
}

fn sentence(dump: &str) -> String {
    let set = dump
        .split_once("Set Name: ")
        .map(|(_, rest)| rest.split([',', ' ']).next().unwrap_or_default());
    let servers: Vec<Server<'_>> = dump.split("{ Address: ").skip(1).filter_map(server).collect();

    match (servers.as_slice(), set) {
        // The driver removes hosts that belong to another replica set from its list.
        ([], Some(set)) => {
            format!("{OF_ANOTHER_SET} {set}; correct replicaSet in the connection string")
        }
        ([], None) => "no server was found for the connection string".to_owned(),
        (servers, set) => {
            let is_silent = servers
                .iter()
                .all(|server| server.error.is_some() || server.kind == "Unknown");
            let states = states(servers);
            match (is_silent, set) {
                (true, _) => states,
                (false, Some(set)) => format!("no member of the replica set {set} can be used now: {states}"),
                (false, None) => format!("no server can be used now: {states}"),
            }
        }
    }
}

/// Parses `address, Type: Unknown, Error: … }` and what follows it up to the next server.
fn server(message: &str) -> Option<Server<'_>> {
    let (address, rest) = message.split_once(", Type: ")?;
    let kind = rest.split([',', ' ']).next().unwrap_or_default();
    let error = rest.split_once("Error: ").map(|(_, error)| {
        let error = error.trim_end_matches([' ', '}', ']', ',']);
        let error = error.trim_start_matches("I/O error: ");
        // The error number adds nothing to the text.
        error.split(" (os error ").next().unwrap_or(error).to_owned()
    });
    Some(Server { address, kind, error })
}

/// The states of the servers. Servers with the same state are listed together.
fn states(servers: &[Server<'_>]) -> String {
    let mut groups: Vec<((&str, String), Vec<&str>)> = Vec::new();
    for server in servers {
        let state = match (&server.error, server.kind) {
            (Some(error), _) => error.clone(),
            (None, "RsPrimary" | "RSPrimary") => "primary".to_owned(),
            (None, "RsSecondary" | "RSSecondary") => "secondary".to_owned(),
            (None, "RsArbiter" | "RSArbiter") => "arbiter".to_owned(),
            (None, "Standalone") => "member of no replica set".to_owned(),
            (None, "RsGhost" | "RSGhost") => WITHOUT_SET.to_owned(),
            (None, "Unknown") => "it was not checked yet".to_owned(),
            (None, _) => "starting or recovering".to_owned(),
        };
        let is_silent = server.error.is_some() || server.kind == "Unknown";
        let state = if is_silent {
            ("no answer from ", state)
        } else {
            ("", state)
        };

        match groups.iter_mut().find(|(known, _)| *known == state) {
            Some((_, addresses)) => addresses.push(server.address),
            None => groups.push((state, vec![server.address])),
        }
    }

    let parts = groups
        .into_iter()
        .map(|((before, state), addresses)| format!("{before}{}: {state}", addresses.join(" and ")));
    parts.collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dump_becomes_a_sentence() {
        let refused = "Type: Unknown, Error: I/O error: Connection refused (os error 111) }";
        for (said, expected) in [
            (
                format!("Server selection timeout: No available servers. Topology: {{ Type: Unknown, Servers: [ {{ Address: a:1, {refused} ] }}"),
                "no answer from a:1: Connection refused",
            ),
            (
                format!("Server selection timeout: No available servers. Topology: {{ Type: ReplicaSetNoPrimary, Set Name: rs0, Servers: [ {{ Address: a:1, {refused}, {{ Address: b:1, {refused} ] }}"),
                "no answer from a:1 and b:1: Connection refused",
            ),
            (
                "Server selection timeout: No available servers. Topology: { Type: ReplicaSetNoPrimary, Set Name: rs1 }".to_owned(),
                "none of the hosts belongs to the replica set rs1; correct replicaSet in the connection string",
            ),
            (
                format!("Server selection timeout: None of the available servers suitable for criteria ReadPreference(Primary). Topology: {{ Type: ReplicaSetNoPrimary, Set Name: rs0, Max Set Version: 1, Servers: [ {{ Address: a:1, Type: RsSecondary, Average RTT: 1ms, Replica Set Name: rs0 }}, {{ Address: b:1, {refused} ] }}"),
                "no member of the replica set rs0 can be used now: a:1: secondary; no answer from b:1: Connection refused",
            ),
            (
                "Server selection timeout: No available servers. Topology: { Type: ReplicaSetNoPrimary, Set Name: rs0, Servers: [ { Address: a:1, Type: Unknown } ] }".to_owned(),
                "no answer from a:1: it was not checked yet",
            ),
            ("I/O error: broken pipe".to_owned(), "I/O error: broken pipe"),
        ] {
            assert_eq!(plain(&said), expected);
        }
    }
}
