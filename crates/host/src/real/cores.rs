//! How much of its machine the process may use.

use headwater_model::Parallelism;

use super::{machine_memory, memory_limit};

/// The cores that the affinity of the process and the quota of its cgroup allow.
pub fn available_cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

/// The parallelism of this process. A user may cap the cores, and may state the memory, which otherwise is all that it may use.
pub fn parallelism(max_cores: Option<usize>, memory_bytes: Option<usize>) -> Parallelism {
    let cores = available_cores().min(max_cores.unwrap_or(usize::MAX));
    let memory_bytes = memory_bytes.or_else(memory_limit).or_else(machine_memory);
    Parallelism::new(cores, memory_bytes.unwrap_or(Parallelism::default().memory_bytes()))
}
