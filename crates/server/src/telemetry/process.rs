//! The resources that the process uses, read from `/proc` on Linux. On other systems most of them are
//! unknown.

use std::fs;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Process {
    /// Memory in use, in bytes.
    pub(crate) resident_bytes: Option<u64>,
    /// Open files and sockets.
    pub(crate) open_files: Option<u64>,
    /// The limit for open files and sockets.
    pub(crate) open_files_max: Option<u64>,
    /// Processor time in seconds.
    pub(crate) processor_seconds: Option<f64>,
}

impl Process {
    /// Reads the present values.
    pub(crate) fn now() -> Self {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
        let time: Option<std::time::Duration> = cfg_select! {
            unix => rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).try_into().ok(),
            _ => None,
        };
        Self {
            resident_bytes: number_after(&status, "VmRSS:").map(|kib| kib << 10),
            open_files: fs::read_dir("/proc/self/fd").ok().and_then(|files| files.count().try_into().ok()),
            open_files_max: number_after(&limits, "Max open files"),
            processor_seconds: time.map(|time| time.as_secs_f64()),
        }
    }
}

/// The first number after `name` in its line.
fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_found_in_their_line() {
        let status = "Name:\tpentad\nVmRSS:\t   12345 kB\n";
        assert_eq!(number_after(status, "VmRSS:"), Some(12_345));
        assert_eq!(number_after("Max open files            unlimited\n", "Max open files"), None);
    }

    #[cfg(unix)]
    #[test]
    fn a_process_knows_itself() {
        pentad_testkit::needs_linux!("/proc");
        let process = Process::now();
        assert!(process.resident_bytes > Some(1 << 20) && process.open_files > Some(2), "{process:?}");
        assert!(process.processor_seconds > Some(0.0) && process.open_files_max > process.open_files);
    }
}
