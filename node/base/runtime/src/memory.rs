//! How much memory this process may use, and how much it uses. Both values are read from kernel files, so worker
//! threads should not call these functions.

use std::{fs, path::Path};

/// The lowest limit of the process's cgroups, or the machine's memory. `None` if the system does not say.
pub fn available_memory_bytes() -> Option<u64> {
    available_below(Path::new("/"))
}

/// Returns the process's anonymous resident memory. File-backed pages, such as those of the binary, are excluded
/// because the kernel can reclaim them.
pub fn used_memory_bytes() -> Option<u64> {
    kib_field(Path::new("/proc/self/status"), "RssAnon:")
}

fn available_below(root: &Path) -> Option<u64> {
    let mut limits = Vec::from_iter(kib_field(&root.join("proc/meminfo"), "MemTotal:"));
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    for line in groups.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (mount, files): (_, &[_]) = match fields.next() {
            Some("") => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            Some(controllers) if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        // The limits of parent cgroups also apply, and inside a container its own cgroup may appear as the root.
        for group in Path::new(fields.next().unwrap_or("").trim_start_matches('/')).ancestors() {
            let directory = root.join(mount).join(group);
            let texts = files
                .iter()
                .flat_map(|file| fs::read_to_string(directory.join(file)));
            limits.extend(texts.flat_map(|text| text.trim().parse::<u64>()));
            limits.extend(inherited_limit(&directory));
        }
    }
    limits.into_iter().min()
}

/// Returns the limit that cgroup v1 derives from a group's ancestors, which a container cannot see itself.
fn inherited_limit(group: &Path) -> Option<u64> {
    let statistics = fs::read_to_string(group.join("memory.stat")).ok()?;
    let limit = statistics
        .lines()
        .find_map(|line| line.strip_prefix("hierarchical_memory_limit "))?;
    limit.parse().ok()
}

fn kib_field(file: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = value.split_whitespace().next()?.parse().ok()?;
    Some(kib * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(groups: &str, limits: &[(&str, &str)], expected: u64) {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("proc/meminfo", "MemTotal:  8 kB\nMemFree: 1 kB\n");
        write("proc/self/cgroup", groups);
        for (path, text) in limits {
            write(&format!("sys/fs/cgroup/{path}"), text);
        }
        assert_eq!(available_below(root.path()), Some(expected), "{groups}");
    }

    #[test]
    fn the_lowest_limit_of_the_cgroups_and_the_machine_holds() {
        check("", &[], 8_192);
        check("0::/\n", &[("memory.max", "max\n")], 8_192);
        check(
            "0::/a/b\n",
            &[("a/b/memory.max", "900\n"), ("a/memory.max", "500\n")],
            500,
        );
        check("0::/a\n", &[("a/memory.high", "400\n")], 400);
        check(
            "4:memory:/docker/1\n",
            &[("memory/memory.limit_in_bytes", "700\n")],
            700,
        );
        check(
            "4:memory:/pod/container\n",
            &[
                ("memory/memory.limit_in_bytes", "9223372036854771712\n"),
                ("memory/memory.stat", "rss 1\nhierarchical_memory_limit 600\n"),
            ],
            600,
        );
    }
}
