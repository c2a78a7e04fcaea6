//! The limit of open files and connections of the process.

use headwater_model::limits;
use rlimit::Resource;

/// Raises the soft limit of open files to the hard one: the usual soft limit of 1024 is meant for programs that use
/// `select`. Warns if even the hard limit is below [`limits::OPEN_FILES_WANTED`].
pub fn raise_open_files() {
    let raised = Resource::NOFILE.get().and_then(|(_, hard)| {
        Resource::NOFILE.set(hard, hard)?;
        Ok(hard)
    });
    match raised {
        Ok(hard) if hard < limits::OPEN_FILES_WANTED => tracing::warn!(
            "this process may open only {hard} files, but may need {}: {}",
            limits::OPEN_FILES_WANTED,
            limits::OPEN_FILES_CURE
        ),
        Ok(_) => {}
        Err(error) => tracing::warn!("the limit of open files cannot be raised: {error}"),
    }
}

/// How many files this process may open; `None` if the system does not say.
pub fn open_files_limit() -> Option<u64> {
    Resource::NOFILE.get().ok().map(|(soft, _)| soft)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_one() {
        let (_, hard) = Resource::NOFILE.get().unwrap();
        Resource::NOFILE.set(hard.min(256), hard).unwrap();
        raise_open_files();
        assert_eq!(Resource::NOFILE.get().unwrap(), (hard, hard));
    }
}
