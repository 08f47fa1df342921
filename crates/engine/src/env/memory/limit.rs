//! Finds out how much memory this process may use, page cache included. The engine sizes its indexes by that,
//! and decides whether to load files into the page cache.
//!
//! - The *limit* is the memory of the machine, or the lowest limit of a control group (cgroup) of this
//!   process.
//! - *Spare* memory is free, or caches pages that no process has mapped. Using it takes nothing from a
//!   process.
//!
//! Linux reports these numbers in files below `/proc` and `/sys/fs/cgroup`. The functions that parse them
//! take a function `read`, so that tests can supply the files. The module answers four questions:
//!
//! | function | question | the answer |
//! | --- | --- | --- |
//! | `memory_limit` | How much may the process use? | is read once |
//! | `all_stores_fit` | Do the open stores take at most half of that? | follows each `StoreBytes` |
//! | `has_spare_memory` | Is an eighth of that spare now? | is read from the files each time |
//! | `uses_huge_pages` | May the engine ask for huge pages? | is read once |
//!
//! If the system does not report its memory, the limit is 0.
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
        let old_bytes = self.0.swap(bytes, Ordering::Relaxed);
        // If the store has shrunk, the difference wraps around, and the addition subtracts.
        ALL_STORE_BYTES.fetch_add(bytes.wrapping_sub(old_bytes), Ordering::Relaxed);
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

/// Whether a huge page has 2 MiB, the size in which the engine loads files, and the administrator allows huge
/// pages. The engine reads that setting itself, once, because some system calls would ignore it.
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
    /// The directory of the root group.
    mount: &'static str,
    /// The files with a limit of a group, in bytes.
    limits: &'static [&'static str],
    /// The file with the bytes that a group uses, page cache included.
    usage: &'static str,
    /// The two statistics in `memory.stat` that add up to the cached bytes of files.
    cached: [&'static str; 2],
    /// The statistic in `memory.stat` for the cached bytes that a process has mapped.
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

/// The lowest of `physical_bytes` and the limits of all control groups of this process.
fn limit(physical_bytes: u64, read: impl Fn(&Path) -> Option<String>) -> u64 {
    groups(read).iter().map(|group| group.limit).fold(physical_bytes, u64::min)
}

/// The spare memory in bytes: the lowest amount in the machine and in any control group of this process.
/// `None` if a file or a statistic is missing.
fn spare_bytes(physical_bytes: u64, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let meminfo = read(Path::new("/proc/meminfo"))?;
    // `MemAvailable` counts free memory and the cache that could be evicted. The mapped cache is not spare.
    let spare_kib = field(&meminfo, "MemAvailable:")?.saturating_sub(field(&meminfo, "Mapped:")?);
    let mut spare = spare_kib << 10;
    for group in groups(&read) {
        // A higher limit never takes effect. Version 1 reports a group without a limit as a huge number.
        if group.limit < physical_bytes {
            spare = spare.min(spare_bytes_in_group(&group, &read)?);
        }
    }
    Some(spare)
}

/// The limit of a group, minus the memory that it uses for anything but unmapped cache.
fn spare_bytes_in_group(group: &Group, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let names = group.names;
    let usage = number_in(&group.dir.join(names.usage), &read)?;
    let statistics = read(&group.dir.join("memory.stat"))?;
    let [active, inactive] = names.cached;
    let cached = field(&statistics, active)? + field(&statistics, inactive)?;
    // Take all cache out of the usage, and add the mapped cache again.
    let needed = usage.saturating_sub(cached) + field(&statistics, names.mapped)?;
    Some(group.limit.saturating_sub(needed))
}

/// The number that a file consists of. `None` if the file is missing, or has a word such as `max`.
fn number_in(path: &Path, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    read(path)?.trim().parse().ok()
}

/// The number after the word `name`.
fn field(text: &str, name: &str) -> Option<u64> {
    let mut words_from_name = text.split_ascii_whitespace().skip_while(|word| *word != name);
    words_from_name.nth(1)?.parse().ok()
}

/// The control groups of this process and their ancestors, as far as they have a memory limit.
fn groups(read: impl Fn(&Path) -> Option<String>) -> Vec<Group> {
    let mut groups = Vec::new();
    let memberships = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    // A line reads `4:memory:/docker/abc` in version 1, and `0::/a/b` in version 2.
    for line in memberships.lines() {
        let Some((_id, after_id)) = line.split_once(':') else { continue };
        let Some((controllers, group_path)) = after_id.split_once(":/") else { continue };
        let names = match controllers {
            "" => &VERSION_2,
            "memory" => &VERSION_1,
            _ => continue,
        };
        // A container may see its own group at the mount point, which is the last ancestor.
        for ancestor in Path::new(group_path).ancestors() {
            let dir = Path::new(names.mount).join(ancestor);
            let limits = names.limits.iter().filter_map(|file| number_in(&dir.join(file), &read));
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

    /// The memory of the simulated machine.
    const PHYSICAL_BYTES: u64 = 8192;

    /// Reads a simulated file. `groups` is the text of `/proc/self/cgroup`, and `files` are the names and
    /// texts of the files below `/sys/fs/cgroup`. The machine has 4 KiB of spare memory.
    fn read(groups: &str, files: &[(&str, &str)], path: &Path) -> Option<String> {
        let system =
            [("/proc/self/cgroup", groups), ("/proc/meminfo", "MemAvailable:  6 kB\nMapped:  2 kB\n")];
        let found =
            system.iter().chain(files).find(|(name, _)| Path::new("/sys/fs/cgroup").join(name) == path);
        found.map(|(_, text)| (*text).to_owned())
    }

    fn limit(groups: &str, files: &[(&str, &str)]) -> u64 {
        super::limit(PHYSICAL_BYTES, |path| read(groups, files, path))
    }

    fn spare(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        super::spare_bytes(PHYSICAL_BYTES, |path| read(groups, files, path))
    }

    #[test]
    fn only_free_memory_and_unmapped_cache_are_spare() {
        assert_eq!(spare("0::/\n", &[]), Some(4096));

        // The parent group needs 4900 - (1000 + 2000) + 2500 = 4400 of its 5000 bytes.
        let parent = [
            ("a/memory.max", "5000\n"),
            ("a/memory.current", "4900\n"),
            ("a/memory.stat", "file_mapped 2500\ninactive_file 1000\nactive_file 2000\n"),
        ];
        assert_eq!(spare("0::/a/b\n", &parent), Some(600));
        assert_eq!(spare("0::/a/b\n", &parent[..1]), None);

        // A group of version 1 is at its limit, and all its cached pages are mapped.
        let full = [
            ("memory/memory.limit_in_bytes", "4096\n"),
            ("memory/memory.usage_in_bytes", "4096\n"),
            ("memory/memory.stat", "total_mapped_file 900\ntotal_inactive_file 400\ntotal_active_file 500\n"),
        ];
        assert_eq!(spare("4:memory:/docker/abc\n", &full), Some(0));
    }

    #[test]
    fn the_lowest_limit_of_the_machine_the_group_and_its_ancestors_counts() {
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), PHYSICAL_BYTES);
        assert_eq!(limit("0::/a/b\n", &[("a/b/memory.max", "7000\n"), ("a/memory.high", "5000\n")]), 5000);
        let container = [("memory/memory.limit_in_bytes", "4096\n")];
        assert_eq!(limit("5:cpu:/x\n4:memory:/docker/abc\n0::/\n", &container), 4096);
        assert_eq!(super::limit(PHYSICAL_BYTES, |_| None), PHYSICAL_BYTES);
    }
}
