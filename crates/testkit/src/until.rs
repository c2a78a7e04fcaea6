//! Waits until a condition is true.

use std::future::Future;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::{Instant, sleep};

/// How long a test waits for anything. Generous, since machines that run tests are often busy.
pub const PATIENCE: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(50);
/// A state that lasts for a second is still seen.
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Calls `ask` until it returns `Some`. Fails after [`PATIENCE`], with `what` in the error.
pub async fn until<T, F>(what: &str, ask: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    repeat(what, PAUSE, ask).await
}

/// The same for a question that starts a program, which takes the processor from the work that the test waits for. After a
/// second, the pauses grow with the wait, and make it a sixth longer at most.
pub async fn until_with_backoff<T, F>(what: &str, ask: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    repeat(what, LONGEST_PAUSE, ask).await
}

async fn repeat<T, F>(what: &str, longest_pause: Duration, mut ask: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = Result<Option<T>>>,
{
    let began = Instant::now();
    loop {
        if let Some(answer) = ask().await? {
            return Ok(answer);
        }
        if began.elapsed() > PATIENCE {
            let message = format!("waited {} seconds in vain for {what}", PATIENCE.as_secs());
            // A panic in a destructor would hide the error that the test returns.
            eprintln!("{message}");
            bail!(message);
        }
        sleep((began.elapsed().saturating_sub(Duration::from_secs(1)) / 6).clamp(PAUSE, longest_pause)).await;
    }
}
