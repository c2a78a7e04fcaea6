//! Snapshots of the texts that users read, so that a change shows in review. Two of them are pages of the manual.
//!
//! `UPDATE_EXPECT=1 cargo test --workspace --bin headwater` rewrites all of them. The snapshots of plans and of
//! `explain` are in `texts/` too; their tests are beside the commands.

mod advice;
mod alerts;
mod errors;
mod reference;

/// Compares a text with its snapshot, `texts/NAME.txt`.
pub fn assert_snapshot(name: &str, text: &str) {
    assert_file(&format!("src/cli/texts/{name}.txt"), text);
}

/// Ignores spaces at the ends of lines, which editors remove.
fn assert_file(path: &str, text: &str) {
    let text: String = text
        .trim_end()
        .lines()
        .flat_map(|line| [line.trim_end(), "\n"])
        .collect();
    let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    expect_test::expect_file![path].assert_eq(&text);
}
