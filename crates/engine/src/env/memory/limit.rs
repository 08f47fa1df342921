//! The memory that this process may use, page cache included, how much of it is spare, and whether it may use huge pages.
//!
//! Invariant: only the speed depends on this module.
#![expect(clippy::disallowed_methods, reason = "the system reports it in files")]

use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};

use super::page_cache::physical_bytes;

/// Evicted pages are loaded again only while one part in this many of the memory is spare.
const SPARE_FRACTION: u64 = 8;

/// The sum of all [`StoreBytes`]. Relaxed, because it protects no other memory.
static ALL_STORE_BYTES: AtomicU64 = AtomicU64::new(0);

/// The size of one store, which counts for [`all_stores_fit`] until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct StoreBytes(AtomicU64);

impl StoreBytes {
    pub(crate) fn set(&self, bytes: u64) {
        let before = self.0.swap(bytes, Ordering::Relaxed);
        ALL_STORE_BYTES.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
    }
}

impl Drop for StoreBytes {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Whether the open stores of this process together take at most half of its memory.
pub(super) fn all_stores_fit() -> bool {
    ALL_STORE_BYTES.load(Ordering::Relaxed) <= memory_limit() / 2
}

/// Whether more pages can be cached without evicting any that a process has mapped. Reads several files. False if the
/// system does not report it.
pub(super) fn has_spare_memory() -> bool {
    spare_bytes(physical_bytes(), read_text).is_some_and(|spare| spare >= memory_limit() / SPARE_FRACTION)
}

fn read_text(path: &Path) -> Option<String> {
    String::from_utf8(std::fs::read(path).ok()?).ok()
}

/// The memory of the machine or the lowest limit of a control group, in bytes. It is read once.
pub(crate) fn memory_limit() -> u64 {
    static LIMIT: LazyLock<u64> = LazyLock::new(|| limit(physical_bytes(), read_text));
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

/// The names of the files and statistics in one version of control groups.
struct Names {
    mount: &'static str,
    limits: &'static [&'static str],
    usage: &'static str,
    cached: [&'static str; 2],
    mapped: &'static str,
}

const VERSION_1: Names = Names {
    mount: "/sys/fs/cgroup/memory",
    limits: &["memory.limit_in_bytes"],
    usage: "memory.usage_in_bytes",
    cached: ["total_active_file", "total_inactive_file"],
    mapped: "total_mapped_file",
};

const VERSION_2: Names = Names {
    mount: "/sys/fs/cgroup",
    limits: &["memory.max", "memory.high"],
    usage: "memory.current",
    cached: ["active_file", "inactive_file"],
    mapped: "file_mapped",
};

/// A control group that limits the memory of this process.
struct Group {
    dir: PathBuf,
    names: &'static Names,
    limit: u64,
}

fn limit(physical_bytes: u64, read: impl Fn(&Path) -> Option<String>) -> u64 {
    groups(read).iter().map(|group| group.limit).fold(physical_bytes, u64::min)
}

/// The memory that is free, or that caches pages which nobody has mapped.
fn spare_bytes(physical_bytes: u64, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo"))?;
    let mut spare = field(&machine, "MemAvailable:")?.saturating_sub(field(&machine, "Mapped:")?) << 10;
    for Group { dir, names, limit } in groups(&read).into_iter().filter(|group| group.limit < physical_bytes)
    {
        let usage: u64 = read(&dir.join(names.usage))?.trim().parse().ok()?;
        let statistics = read(&dir.join("memory.stat"))?;
        let cached = field(&statistics, names.cached[0])? + field(&statistics, names.cached[1])?;
        let needed = usage.saturating_sub(cached) + field(&statistics, names.mapped)?;
        spare = spare.min(limit.saturating_sub(needed));
    }
    Some(spare)
}

/// The number after the word `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    text.split_ascii_whitespace().skip_while(|word| *word != name).nth(1)?.parse().ok()
}

fn groups(read: impl Fn(&Path) -> Option<String>) -> Vec<Group> {
    let mut groups = Vec::new();
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let Some((controllers, group)) = line.split_once(':').and_then(|(_, rest)| rest.split_once(":/"))
        else {
            continue;
        };
        let names = match controllers {
            "" => &VERSION_2,
            "memory" => &VERSION_1,
            _ => continue,
        };
        // A container may see its own group at the mount point, which is the last ancestor.
        for dir in Path::new(group).ancestors().map(|group| Path::new(names.mount).join(group)) {
            let limits =
                names.limits.iter().filter_map(|file| read(&dir.join(file))?.trim().parse::<u64>().ok());
            if let Some(limit) = limits.min() {
                groups.push(Group { dir, names, limit });
            }
        }
    }
    groups
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    fn read(groups: &str, files: &[(&str, &str)], path: &Path) -> Option<String> {
        let system =
            [("/proc/self/cgroup", groups), ("/proc/meminfo", "MemAvailable:  6 kB\nMapped:  2 kB\n")];
        let found =
            system.iter().chain(files).find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path);
        found.map(|(_, text)| (*text).to_owned())
    }

    fn limit(groups: &str, files: &[(&str, &str)]) -> u64 {
        super::limit(8192, |path| read(groups, files, path))
    }

    fn spare(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        super::spare_bytes(8192, |path| read(groups, files, path))
    }

    #[test]
    fn only_free_memory_and_unmapped_cache_are_spare() {
        assert_eq!(spare("0::/\n", &[]), Some(4096));
        let parent = [
            ("a/memory.max", "5000\n"),
            ("a/memory.current", "4900\n"),
            ("a/memory.stat", "file_mapped 2500\ninactive_file 1000\nactive_file 2000\n"),
        ];
        assert_eq!(spare("0::/a/b\n", &parent), Some(600));
        assert_eq!(spare("0::/a/b\n", &parent[..1]), None);
        let full = [
            ("memory/memory.limit_in_bytes", "4096\n"),
            ("memory/memory.usage_in_bytes", "4096\n"),
            ("memory/memory.stat", "total_mapped_file 900\ntotal_inactive_file 400\ntotal_active_file 500\n"),
        ];
        assert_eq!(spare("4:memory:/docker/abc\n", &full), Some(0));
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
