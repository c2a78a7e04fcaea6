//! How much memory the process may use.

use std::fs;
use std::path::Path;

/// The memory of the machine, in bytes.
pub fn machine_memory() -> Option<usize> {
    let figures = fs::read_to_string("/proc/meminfo").ok()?;
    let total = figures.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kib: usize = total.split_whitespace().next()?.parse().ok()?;
    kib.checked_mul(1024)
}

/// The limit of the process's cgroup in bytes, if that is below the memory of the machine.
pub fn memory_limit() -> Option<usize> {
    let memberships = fs::read_to_string("/proc/self/cgroup").ok()?;
    let limit = lowest_limit(Path::new("/sys/fs/cgroup"), &memberships)?;
    machine_memory().is_none_or(|machine| limit < machine).then_some(limit)
}

/// The lowest limit of the own group and those above it. A container may have its group mounted as the root, whatever its name.
fn lowest_limit(mount: &Path, memberships: &str) -> Option<usize> {
    let mut limits = Vec::new();
    for line in memberships.lines() {
        let [_, controllers, group] = line.splitn(3, ':').collect::<Vec<_>>()[..] else {
            continue;
        };
        let files: &[&str] = match controllers {
            // Version 2 names no controller.
            "" => &["memory.max", "memory.high"],
            "memory" => &["memory.limit_in_bytes"],
            _ => continue,
        };

        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let directory = mount.join(controllers).join(group);
            limits.extend(files.iter().filter_map(|file| number_in(&directory.join(file))));
            limits.extend(inherited_limit(&directory));
        }
    }
    limits.into_iter().min()
}

/// A container of version 1 sees no group above its own. Their limit, such as that of a task of Amazon ECS, shows only here.
fn inherited_limit(directory: &Path) -> Option<usize> {
    let figures = fs::read_to_string(directory.join("memory.stat")).ok()?;
    let limit = figures
        .lines()
        .find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?;
    limit.trim().parse().ok()
}

fn number_in(file: &Path) -> Option<usize> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(memberships: &str, files: &[(&str, &str)]) -> Option<usize> {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in files {
            let file = mount.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        lowest_limit(mount.path(), memberships)
    }

    #[test]
    fn the_limit_is_found_in_containers_and_units_of_both_versions() {
        assert_eq!(limit("0::/\n", &[("memory.max", "1024\n")]), Some(1024));
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);

        let unit = [
            ("a.slice/memory.high", "500"),
            ("a.slice/b.service/memory.max", "900"),
            ("c.slice/memory.max", "1"),
        ];
        assert_eq!(limit("0::/a.slice/b.service", &unit), Some(500));

        let container = [("memory/memory.limit_in_bytes", "700")];
        assert_eq!(limit("5:cpu:/\n4:memory:/docker/1f\n0::/", &container), Some(700));

        let in_a_task = [
            container[0],
            ("memory/memory.stat", "cache 0\nhierarchical_memory_limit 300\n"),
        ];
        assert_eq!(limit("4:memory:/ecs/task/1f", &in_a_task), Some(300));
    }
}
