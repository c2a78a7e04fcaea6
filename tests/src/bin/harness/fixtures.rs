//! Creates the fixtures of a release: `cargo xtask fixtures` runs this with that release's `headwater` in `HEADWATER_BIN`.

use anyhow::{Context, Result};
use headwater_tests::fixtures::{Fixture, make};

pub async fn run(arguments: &[String]) -> Result<()> {
    let mut arguments = arguments.iter().cloned();
    let commit = arguments
        .next()
        .context("give the commit of the binary in HEADWATER_BIN")?;
    let format = arguments.next().context("give the format that it writes")?.parse()?;
    let mut names: Vec<String> = arguments.collect();
    let only_ask = names.first().is_some_and(|first| first == "--ask-again");
    names.retain(|name| name != "--ask-again");
    if names.is_empty() {
        names = make::names(format).map(str::to_owned).collect();
    }
    for name in names {
        let fixture = Fixture::named(format, &name);
        if only_ask {
            make::ask_again(&fixture).await?
        } else {
            make::make(&fixture, &commit).await?
        }
        eprintln!("{name} is created");
    }
    Ok(())
}
