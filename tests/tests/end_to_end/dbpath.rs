//! Data directories, compared with what genuine servers write, and used by genuine servers.

/// Runs a test with the release 8.0 as its argument, and in `--matrix` with the others.
macro_rules! on_every_release {
    ($(#[$on_8_0:meta])* $test:ident) => {
        mod $test {
            #[tokio::test(flavor = "multi_thread")]
            $(#[$on_8_0])*
            async fn on_8_0() -> anyhow::Result<()> {
                super::$test("8.0").await
            }

            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "repeats a test on another version of MongoDB"]
            async fn on_7_0() -> anyhow::Result<()> {
                super::$test("7.0").await
            }

            #[tokio::test(flavor = "multi_thread")]
            #[ignore = "repeats a test on another version of MongoDB"]
            async fn on_8_3() -> anyhow::Result<()> {
                super::$test("8.3").await
            }
        }
    };
}

mod files;
mod index_bytes;
mod open_mongod;
pub mod replicated;
pub mod shop;
mod standalone;
mod unfinished;
mod values;
