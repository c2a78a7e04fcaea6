//! `cargo xtask api`: writes the parts of `docs/` that are generated from the endpoints and types of the HTTP API.

use anyhow::Result;

use crate::chores::{Step, cargo};

/// If this variable is set, the tests of the generated pages write them.
const DOCS: &str = "HEADWATER_DOCS";

/// Writes `docs/openapi.json` and the generated parts of `api.md` and `permissions.md` in `docs/reference/`.
pub fn write() -> Result<()> {
    schemas().with(DOCS, "write").run()?;
    // One test at a time, since some write the same page.
    let pages = ["test", "--workspace", "--lib", "docs::", "--", "--test-threads=1"];
    cargo(&pages).with(DOCS, "write").run()
}

/// Compares the schemas in `docs/openapi.json` with the types. They need a feature that only this test uses, so no other
/// command runs it.
pub fn schemas<'a>() -> Step<'a> {
    cargo(&[
        "test",
        "--workspace",
        "--features",
        "headwater-protocol/schema",
        "--test",
        "schemas",
    ])
}
