//! The real environment. Only this module accesses the system's clock, entropy, threads and disk directly.

mod ballast;
mod clock;
mod cores;
mod disk_space;
mod entropy;
mod exit;
mod memory_limit;
mod open_files;
mod private;
mod sled_kv;
pub mod stderr;
mod tasks;
mod text_file;
mod tls;
mod watched;
mod write_checksum;

pub use ballast::adjust_ballast;
pub use clock::SystemClock;
pub use cores::{available_cores, parallelism};
pub use disk_space::disk_space;
pub use entropy::OsEntropy;
pub use exit::ProcessExit;
pub use memory_limit::{machine_memory, memory_limit};
pub use open_files::{open_files_limit, raise_open_files};
pub use private::{keep_private, warn_if_not_private};
pub use sled_kv::SledKv;
pub use tasks::{NoRuntime, Threads, TokioTasks};
pub use text_file::{read_pem, read_text};
pub use tls::{Secured, TlsAcceptor, TlsError, use_aws_lc};
pub use watched::{Authorities, Watched};
