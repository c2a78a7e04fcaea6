//! The variables that configure the client of a bucket. The library would take them with their line ends, which any Secret
//! made with `echo` has, and panic when it puts one into a header.

use std::str::FromStr;

use headwater_model::written;

/// The value of a variable, without blanks and quotes around it; `None` if it is unset or empty.
pub fn variable(name: &str) -> Option<String> {
    let text = std::env::var(name).ok()?;
    Some(written::value(&text).to_owned()).filter(|value| !value.is_empty())
}

/// The library's settings that the variables with this prefix give.
pub fn settings<K: FromStr>(prefix: &str) -> Result<Vec<(K, String)>, String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let mut found = Vec::new();
    for name in names.filter(|name| name.starts_with(prefix)) {
        let (Ok(key), Some(value)) = (name.to_ascii_lowercase().parse(), variable(&name)) else {
            continue;
        };
        // The key of a service account at Google is JSON.
        if value.contains(char::is_control) && !value.starts_with('{') {
            return Err(format!(
                "the variable {name} has several lines or a control character: set it to its value alone"
            ));
        }
        found.push((key, value));
    }
    Ok(found)
}
