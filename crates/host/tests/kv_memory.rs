//! The memory of the key-value disk. This test is a program of its own, since it measures the whole process.

#![allow(clippy::unwrap_used, reason = "a test may fail anywhere")]

use std::sync::{Arc, Barrier};

use headwater_host::real::{SledKv, TokioTasks};
use headwater_host::{Kv, Op};
use headwater_model::limits::{KV_VALUE_MAX_BYTES, MIB};

/// Each writes a byte and then is idle, as the threads of a pool do.
const THREADS: usize = 32;
/// Written between two of them: one of sled's segments.
const BETWEEN_BYTES: usize = 8 * MIB;

fn resident_mib() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let kib = status.split_whitespace().skip_while(|field| *field != "VmRSS:").nth(1);
    kib.unwrap().parse::<usize>().unwrap() / 1024
}

#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "the test is about real threads")]
async fn idle_threads_keep_nothing_of_what_they_wrote() {
    let folder = tempfile::tempdir().unwrap();
    let kv = SledKv::open(&folder.path().join("kv"), Arc::new(TokioTasks::current().unwrap())).unwrap();
    let (before, end) = (resident_mib(), Arc::new(Barrier::new(THREADS + 1)));
    for _ in 0..THREADS {
        let (writer, end, (written, wait)) = (kv.clone(), end.clone(), tokio::sync::oneshot::channel());
        std::thread::spawn(move || {
            written.send(writer.write(vec![Op::put("small", "1")])).unwrap();
            end.wait();
        });
        wait.await.unwrap().unwrap();
        let put = |key: usize| Op::put(key.to_string(), vec![7; KV_VALUE_MAX_BYTES]);
        for key in 0..BETWEEN_BYTES / KV_VALUE_MAX_BYTES {
            kv.write(vec![put(key % 8)]).unwrap();
        }
        kv.flush().await.unwrap();
    }
    let grown = resident_mib().saturating_sub(before);
    end.wait();
    assert!(grown * MIB < THREADS * BETWEEN_BYTES / 4, "{grown} MiB");
}
