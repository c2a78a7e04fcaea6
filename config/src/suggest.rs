//! "Did you mean": finds the known name that is most similar to a mistyped one.

/// The most similar of `known`, if it is similar enough: at most a third of its letters may differ.
pub(crate) fn nearest<'a>(typed: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|name| (strsim::levenshtein(&typed.to_lowercase(), &name.to_lowercase()), name))
        .filter(|(distance, name)| *distance <= name.len().div_ceil(3))
        .min()
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_of_the_finger_finds_the_name_and_nonsense_does_not() {
        let known = ["listen", "interval", "memtableBudget"];
        assert_eq!(nearest("lisen", known.into_iter()), Some("listen"));
        assert_eq!(nearest("memtablebudget", known.into_iter()), Some("memtableBudget"));
        assert_eq!(nearest("compression", known.into_iter()), None);
    }
}
