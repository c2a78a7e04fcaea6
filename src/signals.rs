//! The signals that stop the program.

/// Resolves at the first Ctrl-C or SIGTERM.
pub async fn stop_requested() {
    use tokio::signal::unix::{SignalKind, signal};
    let Ok(mut terminate) = signal(SignalKind::terminate()) else {
        // If the handler for SIGTERM cannot be set up, Ctrl-C still works.
        let _ = tokio::signal::ctrl_c().await;
        return;
    };
    tokio::select! {
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
    }
}

/// Also resolves when the terminal is closed, for a command that must remove its files then.
pub async fn stop_or_hangup() {
    use tokio::signal::unix::{SignalKind, signal};
    let hangup = async {
        // A handler would undo `nohup`.
        if !is_hangup_ignored()
            && let Ok(mut hangup) = signal(SignalKind::hangup())
        {
            hangup.recv().await
        } else {
            std::future::pending().await
        }
    };
    tokio::select! {
        () = stop_requested() => {}
        _ = hangup => {}
    }
}

/// Whether the program was started with SIGHUP ignored. Where the system does not tell, it is taken to be.
fn is_hangup_ignored() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // SIGHUP is signal 1, which is the lowest bit.
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok())
        .is_none_or(|mask| mask & 1 == 1)
}
