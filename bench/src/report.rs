//! The results of a run with its conditions, as JSON and Markdown on the disk.

use std::fs;
use std::path::Path;

use pentad_bench_results::Results;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::publish::Machine;

/// The file names and the tables of one kind of run.
pub(crate) struct Layout {
    pub(crate) json: &'static str,
    pub(crate) markdown: &'static str,
    pub(crate) text: fn(&Report) -> String,
}

/// A run so far.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) machine: Machine,
    /// Whether the headline had a tenth of its rows. The name of a data set says so itself.
    pub(crate) quick: bool,
    #[serde(flatten)]
    pub(crate) results: Results,
}

impl Report {
    /// Begins a run, and creates the directory for its data.
    pub(crate) fn new(directory: &Path) -> Result<Self> {
        fs::create_dir_all(directory).map_err(Error::file(directory))?;
        Ok(Self {
            machine: Machine::look(directory).map_err(Error::Report)?,
            quick: false,
            results: Results::default(),
        })
    }

    /// Continues the run that was saved in `out`, with `passes` more passes.
    pub(crate) fn resume(&mut self, out: &Path, layout: &Layout, passes: u32) -> Result<()> {
        let path = out.join(layout.json);
        let text = fs::read_to_string(&path).map_err(Error::file(&path))?;
        let earlier: Self = serde_json::from_str(&text).map_err(Error::json(path.display()))?;
        match passes {
            // Without passes this only reports, so the earlier run may be of any commit.
            0 => self.machine = earlier.machine,
            _ => self.machine.join(earlier.machine).map_err(Error::Usage)?,
        }
        (self.quick, self.results) = (earlier.quick, earlier.results);
        Ok(())
    }

    /// Writes the figures so far, so that a run that is interrupted after hours has not been for nothing.
    pub(crate) fn save(&self, out: &Path, layout: &Layout) -> Result<()> {
        fs::create_dir_all(out).map_err(Error::file(out))?;
        let json = serde_json::to_string(self).map_err(Error::json(layout.json))?;
        for (name, text) in [(layout.json, json + "\n"), (layout.markdown, (layout.text)(self))] {
            // An interrupt must not leave half a file.
            let (new, path) = (out.join(name).with_extension("new"), out.join(name));
            fs::write(&new, text).and_then(|()| fs::rename(&new, &path)).map_err(Error::file(&path))?;
        }
        Ok(())
    }

    pub(crate) fn print(&self, out: &Path, Layout { json, markdown, text }: &Layout) {
        println!("{}\nThe figures are also in {}: {json}, {markdown}.", text(self), out.display());
    }

    /// The same run with only some of its groups; `None` if it has none of them.
    pub(crate) fn only(&self, is_wanted: impl Fn(&str) -> bool) -> Option<Self> {
        let rows = self.results.rows.iter().filter(|row| is_wanted(&row.group)).cloned().collect();
        let notes = self.results.notes.iter().filter(|(group, _)| is_wanted(group)).cloned().collect();
        let results = Results { rows, notes };
        let is_empty = results.rows.is_empty() && results.notes.is_empty();
        (!is_empty).then(|| Self { machine: self.machine.clone(), quick: self.quick, results })
    }

    /// The commit and the passes, which tell this run from others.
    pub(crate) fn label(&self) -> String {
        let counts = || self.results.rows.iter().map(|row| row.samples.len());
        let passes = match (counts().min().unwrap_or(0), counts().max().unwrap_or(0)) {
            (fewest, most) if fewest == most => most.to_string(),
            (fewest, most) => format!("{fewest} to {most}"),
        };
        let quick = if self.quick { ", **with a tenth of the rows**" } else { "" };
        format!("Commit {}. Passes: {passes}{quick}.", self.machine.commit)
    }

    /// [`Self::list_conditions`] as a section.
    pub(crate) fn conditions(&self, has_notes_here: impl Fn(&str) -> bool) -> String {
        format!("## The run\n\n{}", self.list_conditions(has_notes_here))
    }

    /// The machine, the passes, and the notes of some groups.
    pub(crate) fn list_conditions(&self, has_notes_here: impl Fn(&str) -> bool) -> String {
        self.machine.list_conditions(&self.label()) + &self.results.list_notes(has_notes_here)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_run_of_another_commit_is_reported_but_not_continued() {
        let layout = Layout { json: "a.json", markdown: "a.md", text: |it| it.conditions(|_| true) };
        let out = tempfile::tempdir().unwrap();
        let [mut earlier, mut report] = [(); 2].map(|()| Report::new(out.path()).unwrap());
        earlier.machine.commit = "another".to_owned();
        // Version 0.1.1 has saved its headline in this form.
        let saved = r#"{"notes":[["etcd","3.5"]],"rows":[{"group":"etcd","samples":[{"heading":"puts",
            "name":"put","rival":"etcd","goal":{"AtLeast":3.0},"unit":"per_second","ours":4.0,"theirs":2.0}]}]}"#;
        earlier.results = serde_json::from_str(saved).unwrap();
        earlier.save(out.path(), &layout).unwrap();
        std::assert_matches!(report.resume(out.path(), &layout, 1), Err(Error::Usage(_)));
        report.resume(out.path(), &layout, 0).unwrap();
        assert_eq!(report.results.rows[0].ratios().unwrap().median, 2.0);
        assert_eq!(fs::read_to_string(out.path().join("a.md")).unwrap(), report.conditions(|_| true));
    }
}
