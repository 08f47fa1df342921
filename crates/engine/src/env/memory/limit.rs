//! The memory that this process may use, page cache included, and whether it may use huge pages.
//!
//! Invariant: only the speed depends on this module.
#![expect(clippy::disallowed_methods, reason = "the system reports it in files")]

use std::path::Path;
use std::sync::LazyLock;

use super::page_cache::physical_bytes;

/// The memory of the machine or the lowest limit of a control group, in bytes. It is read once.
pub(crate) fn memory_limit() -> u64 {
    static LIMIT: LazyLock<u64> =
        LazyLock::new(|| limit(physical_bytes(), |path| String::from_utf8(std::fs::read(path).ok()?).ok()));
    *LIMIT
}

/// Whether huge pages have the size of an extent, and the administrator allows them. Some calls would ignore
/// that setting. It is read once.
#[cfg(target_os = "linux")]
pub(super) fn uses_huge_pages() -> bool {
    use super::page_cache::{is_extent_a_huge_page, page_bytes};

    static SETTING: &str = "/sys/kernel/mm/transparent_hugepage/enabled";
    static ALLOWS: LazyLock<bool> =
        LazyLock::new(|| std::fs::read_to_string(SETTING).is_ok_and(|text| !text.contains("[never]")));
    *ALLOWS && is_extent_a_huge_page(page_bytes())
}

fn limit(mut bytes: u64, read: impl Fn(&Path) -> Option<String>) -> u64 {
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(":/"))
        else {
            continue;
        };
        let (mount, files): (_, &[_]) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"]),
            _ => continue,
        };
        // A container may see its own group at the mount point, which is the last ancestor.
        for group in Path::new(group).ancestors().map(|group| Path::new(mount).join(group)) {
            let limits = files.iter().filter_map(|file| read(&group.join(file))?.trim().parse().ok());
            bytes = limits.fold(bytes, u64::min);
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    fn limit(groups: &str, files: &[(&str, &str)]) -> u64 {
        let system = [("/proc/self/cgroup", groups)];
        super::limit(8192, |path| {
            let found =
                system.iter().chain(files).find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        })
    }

    #[test]
    fn the_lowest_limit_of_the_machine_the_group_and_its_ancestors_counts() {
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), 8192);
        assert_eq!(limit("0::/a/b\n", &[("a/b/memory.max", "7000\n"), ("a/memory.high", "5000\n")]), 5000);
        let container = [("memory/memory.limit_in_bytes", "4096\n")];
        assert_eq!(limit("5:cpu:/x\n4:memory:/docker/abc\n0::/\n", &container), 4096);
        assert_eq!(super::limit(8192, |_| None), 8192);
    }
}
