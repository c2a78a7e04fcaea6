//! Error messages of MongoDB's driver, made readable for users.

/// Removes the driver's own additions (`Kind:`, labels, raw responses) and the command that the server repeats. The
/// order of the labels changes from time to time, which made one error look like several.
///
/// ```
/// let message = "Kind: I/O error: Connection refused, labels: {\"A\", \"B\"}, source: None, server response: None";
/// assert_eq!(headwater_model::driver_error::plain(message), "I/O error: Connection refused");
/// ```
pub fn plain(message: &str) -> String {
    const LABELS: &str = ", labels: {";
    const END: &str = "server response: None";

    let mut kept = String::with_capacity(message.len());
    let mut rest = message;
    while let Some(at) = rest.find(LABELS) {
        kept.push_str(&rest[..at]);
        // The driver's additions reach from `LABELS` to `END`. Without `END`, a raw response fills the rest of the message.
        rest = rest[at..].split_once(END).map_or("", |(_, rest)| rest);
    }
    kept.push_str(rest);

    let command_start = kept.find(" to execute command {").unwrap_or(kept.len());
    kept.truncate(command_start);
    kept.replace("Kind: ", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_is_not_reached_is_named_with_the_reason_and_no_labels() {
        let said = "Kind: Server selection timeout: No available servers. Topology: { Type: Unknown, Servers: [ { Address: a:1, \
                    Type: Unknown, Error: Kind: I/O error: Connection refused (os error 111), labels: {\"RetryableError\", \
                    \"SystemOverloadedError\"}, source: None, server response: None } ] }, labels: {}, source: None, server \
                    response: None";
        assert_eq!(
            plain(said),
            "Server selection timeout: No available servers. Topology: { Type: Unknown, Servers: [ { Address: a:1, Type: Unknown, \
             Error: I/O error: Connection refused (os error 111) } ] }"
        );
    }

    #[test]
    fn a_refusal_ends_before_the_command_and_the_raw_answer() {
        let said = "Kind: Command failed: Error code 13 (Unauthorized): not authorized on admin to execute command { getParameter: \
                    1 }, labels: {}, source: None, server response: Some(RawDocumentBuf { data: \"0802\" })";
        assert_eq!(
            plain(said),
            "Command failed: Error code 13 (Unauthorized): not authorized on admin"
        );
        assert_eq!(plain("left as it is"), "left as it is");
    }
}
