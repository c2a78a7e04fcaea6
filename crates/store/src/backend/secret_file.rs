//! A secret in a file, which is read again when the file changes.

use std::path::Path;
use std::sync::Arc;

use headwater_host::Blocking;
use headwater_host::real::{Watched, read_text};

/// Reads the file for the first time, and blocks meanwhile. `parse` takes its text, or says what is wrong with it.
pub fn watch<T: Send + Sync + 'static>(
    path: &Path,
    blocking: Arc<dyn Blocking>,
    parse: impl Fn(&str) -> Result<T, String> + Send + 'static,
) -> Result<Watched<T>, String> {
    let path = path.to_owned();
    Watched::open(vec![path.clone()], blocking, move || {
        parse(&read_text(&path).map_err(|error| error.to_string())?)
    })
}

/// The secret of a file that contains nothing else.
pub fn first_line(text: &str) -> Result<String, String> {
    let line = headwater_model::written::secret(text);
    line.map(str::to_owned)
        .ok_or_else(|| "it is empty and should contain a secret".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_the_first_line_that_says_anything() {
        assert_eq!(first_line("\n \n#a \"b\" \r\nmore\n").unwrap(), "#a \"b\" ");
        assert!(first_line(" \n").is_err());
    }
}
