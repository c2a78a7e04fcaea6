//! Waits until a condition is true.

use std::future::Future;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};

/// How long a test waits for anything. Generous, since machines that run tests are often busy.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// Calls `ask` until it returns `Some`. Fails after [`PATIENCE`], with `what` in the error.
pub async fn until<T, F>(what: &str, mut ask: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(answer) = ask().await? {
            return Ok(answer);
        }
        if Instant::now() > end {
            let message = format!("waited {} seconds in vain for {what}", PATIENCE.as_secs());
            // A panic in a destructor would hide the error that the test returns.
            eprintln!("{message}");
            bail!(message);
        }
        sleep(Duration::from_millis(50)).await;
    }
}
