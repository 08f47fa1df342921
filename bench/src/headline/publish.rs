//! Writes the headline into the documentation.
//!
//! Invariant: the rules hold for every published row, also for one that `--add` has kept.

use std::fs;
use std::path::Path;

use super::session::{FAILED, Group};
use super::{chart, page};
use crate::application::OWNED_LIST;
use crate::error::{Error, Result};
use crate::publish::{Machine, Scale, check, write_block};
use crate::report::Report;

/// Fails unless `report` may be published from `commit`, once `passes` passes have replaced the `measured` groups.
pub(super) fn check_plan(report: &Report, commit: &str, measured: &[&str], passes: u32) -> Result<()> {
    let refuse = |reason: &str| Err(Error::Report(format!("--publish refuses {reason}")));
    let saved = &report.machine.commit;
    if saved != commit {
        return refuse(&format!("a changed tree (the figures are of {saved}, and the tree is {commit})"));
    }
    let is_kept = |group: &str| passes == 0 || !measured.contains(&group);
    for (group, note) in &report.results.notes {
        if is_kept(group) && note.starts_with(FAILED) {
            return refuse(&format!("a failed pass; repeat it with --rows {group} --add"));
        }
    }
    let kept = report.results.rows.iter().filter(|row| is_kept(&row.group));
    let mut counts = Vec::from_iter(kept.map(|row| row.samples.len()));
    if passes > 0 {
        counts.push(passes as usize);
    }
    let Some(fewest) = counts.into_iter().min() else { return refuse("a run without figures") };
    let scale = if report.quick { Scale::Quick } else { Scale::Full };
    check(&report.machine, fewest, scale).map_err(Error::Report)
}

/// Replaces the blocks for which the run has figures. Each block names its run.
pub(super) fn write_pages(report: &Report, root: &Path) -> Result<()> {
    check_plan(report, &report.machine.commit, &[], 0)?;
    let write =
        |page, block, text: String| write_block(&root.join(page), block, &text).map_err(Error::Report);
    for (group, part) in page::separate_parts(report).filter(|(_, part)| !part.results.rows.is_empty()) {
        let path = group.page().expect("a separate group has a page");
        write(path, group.name(), page::group_figures(group, &part))?;
        if group == Group::Application {
            write_chart(&part, root)?;
        }
    }
    if let Some(part) = page::other_part(report).filter(|part| !part.results.rows.is_empty()) {
        let run = part.conditions(|_| true);
        write("docs/benchmarks.md", "", page::summary(&part) + &run)?;
        write("bench/figures.md", "rows", page::details(&part) + &run)?;
    }
    Ok(())
}

/// Draws the chart of the README, and names its processor there.
fn write_chart(report: &Report, root: &Path) -> Result<()> {
    let mut lines = page::embedded_lines(&report.results);
    lines.retain(|line| line[0].first().name != OWNED_LIST.0);
    let path = root.join("docs/benchmarks/application.svg");
    fs::write(&path, chart::draw(&lines, &report.label())).map_err(Error::file(&path))?;
    let Machine { processor, processors, .. } = &report.machine;
    let caption = format!("Measured on {processors} processors: {processor}.");
    write_block(&root.join("README.md"), "chart", &caption).map_err(Error::Report)
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;
    use pentad_bench_results::{Goal, Heading, Unit};

    use super::*;
    use crate::publish::{PAGES, ROOT};

    /// A run of all groups on a quiet machine.
    fn report(passes: usize) -> Report {
        let mut report = Report::new("/tmp".as_ref()).unwrap();
        report.machine.commit = "tested".to_owned();
        report.machine.processor = "Abacus".to_owned();
        report.machine.busy_processors = Some(0.0);
        for group in Group::value_variants().repeat(passes) {
            let sample = Heading("calls", Goal::None).sample("get", Unit::PerSecond, 2.0, "lmdb", Some(1.0));
            report.results.add(group.name(), sample);
        }
        report
    }

    #[test]
    fn kept_figures_must_meet_the_rules_too() {
        let refusal = |report: &Report, passes| {
            check_plan(report, "tested", &["etcd"], passes).unwrap_err().to_string()
        };
        assert!(refusal(&report(3), 2).contains("fewer than 3 passes"));
        let mut busy = report(3);
        busy.machine.join(Machine { busy_processors: Some(999.0), ..busy.machine.clone() }).unwrap();
        let mut older = report(3);
        older.machine.commit = "older".to_owned();
        let mut failed = report(3);
        failed.results.note("node", FAILED);
        for passes in [0, 3] {
            check_plan(&report(3), "tested", &["etcd"], passes).unwrap();
            assert!(refusal(&report(2), passes).contains("fewer than 3 passes"));
            assert!(refusal(&Report { quick: true, ..report(3) }, passes).contains("--quick"));
            assert!(refusal(&busy, passes).contains("a busy machine"));
            assert!(refusal(&older, passes).contains("a changed tree"));
            assert!(refusal(&failed, passes).contains("--rows node"));
        }
        check_plan(&failed, "tested", &["node"], 3).unwrap();
    }

    #[test]
    fn every_group_finds_its_block_and_the_readme_names_the_processor() {
        let root = tempfile::tempdir().unwrap();
        for page in PAGES {
            let copy = root.path().join(page);
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(Path::new(ROOT).join(page), copy).unwrap();
        }
        let is_published = |page| fs::read_to_string(root.path().join(page)).unwrap().contains("Abacus");
        assert!(write_pages(&report(2), root.path()).is_err());
        assert!(!PAGES.into_iter().any(is_published));

        write_pages(&report(3), root.path()).unwrap();
        assert!(is_published("README.md"));
        assert!(Group::value_variants().iter().filter_map(|group| group.page()).all(is_published));
    }
}
