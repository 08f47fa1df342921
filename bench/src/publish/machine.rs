//! The machine and the versions that figures belong to; without them a figure means nothing.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::processors::sample_busy;
use super::sources::{ROOT, Sources};

type Result<T> = std::result::Result<T, String>;

/// Everything about where and with what a run was made.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) processor: String,
    pub(crate) processors: usize,
    pub(crate) memory_mib: u64,
    pub(crate) file_system: String,
    pub(crate) kernel: String,
    pub(crate) rustc: String,
    /// The commit that Pentad was built from, with `+` when files had been changed.
    pub(crate) commit: String,
    /// The files that differ from the commit.
    #[serde(default)]
    pub(crate) changes: Vec<String>,
    /// How many processors other programs used at the start, if that was sampled.
    pub(crate) busy_processors: Option<f64>,
}

impl Machine {
    /// Looks around; `directory` is where the data will be.
    pub(crate) fn look(directory: &Path) -> Result<Self> {
        let cpu = read("/proc/cpuinfo")?;
        let memory = read("/proc/meminfo")?;
        let kib = field(&memory, "MemTotal:").and_then(|rest| rest.split(' ').next()?.parse::<u64>().ok());
        let sources = Sources::look(ROOT.as_ref());
        Ok(Self {
            processor: field(&cpu, "model name")
                .unwrap_or("unknown")
                .trim_start_matches([':', ' '])
                .to_owned(),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            memory_mib: kib.unwrap_or(0) >> 10,
            file_system: file_system(directory)?,
            kernel: read("/proc/sys/kernel/osrelease")?.trim().to_owned(),
            rustc: env!("BENCH_RUSTC").to_owned(),
            commit: sources.commit,
            changes: sources.changes,
            busy_processors: None,
        })
    }

    /// Takes over the load of an earlier run on the same machine and commit.
    ///
    /// # Errors
    ///
    /// When it was another machine or commit: figures of both would stand side by side as if they could be compared.
    pub(crate) fn join(&mut self, earlier: Self) -> Result<()> {
        let of = |machine: &Self| {
            let Self { processor, processors, memory_mib, file_system, kernel, rustc, commit, .. } = machine;
            format!(
                "{processor}, {processors}, {memory_mib} MiB, {file_system}, {kernel}, {rustc}, commit {commit}"
            )
        };
        if of(self) != of(&earlier) {
            let text = "cannot add to the results of another machine or commit: there they are of";
            return Err(format!("{text} {}, and here {}", of(&earlier), of(self)));
        }
        self.busy_processors =
            self.busy_processors.zip(earlier.busy_processors).map(|(now, then)| now.max(then));
        Ok(())
    }

    /// Notes how busy the machine is. This takes one to three seconds.
    pub(crate) fn sample_processors(&mut self) -> Result<()> {
        self.busy_processors = sample_busy(self.processors)?;
        Ok(())
    }

    /// The machine and the `label` of its run, as a list in Markdown.
    pub(crate) fn list_conditions(&self, label: &str) -> String {
        let Self { processor, processors, memory_mib, file_system, kernel, rustc, .. } = self;
        let busy = self.busy_processors.map_or("unknown".to_owned(), |busy| format!("{busy:.2}"));
        format!(
            "- {processors} processors ({processor}), {memory_mib} MiB, {file_system}, Linux {kernel}, {rustc}.\n\
             - {label} Processors in use at the start: {busy}.\n"
        )
    }
}

pub(super) fn read(path: &str) -> Result<String> {
    fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))
}

/// The rest of the first line that begins with `name`.
fn field<'t>(text: &'t str, name: &str) -> Option<&'t str> {
    text.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

/// The type of the file system with the longest mount point above the directory.
fn file_system(directory: &Path) -> Result<String> {
    let directory =
        fs::canonicalize(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mounts = read("/proc/self/mounts")?;
    let mut best = (0, "unknown");
    for line in mounts.lines() {
        let mut words = line.split(' ').skip(1);
        let (Some(point), Some(kind)) = (words.next(), words.next()) else { continue };
        if directory.starts_with(point) && point.len() >= best.0 {
            best = (point.len(), kind);
        }
    }
    Ok(best.1.to_owned())
}

#[cfg(test)]
mod tests {
    use super::Machine;

    #[test]
    fn results_of_another_commit_are_not_added_to() {
        let mut machine = Machine::look("/tmp".as_ref()).unwrap();
        machine.join(machine.clone()).unwrap();
        let other = Machine { commit: "another".to_owned(), ..machine.clone() };
        let error = machine.join(other).unwrap_err();
        assert!(error.contains("commit another"), "{error}");
    }

    #[test]
    fn the_machine_that_runs_this_test_is_described() {
        let machine = Machine::look(std::path::Path::new("/tmp")).unwrap();
        assert!(machine.memory_mib > 0 && machine.processors > 0, "{machine:?}");
        assert!(machine.rustc.starts_with("rustc "), "{machine:?}");
        assert_ne!(machine.file_system, "unknown");
    }
}
