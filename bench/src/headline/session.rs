//! Runs the passes of the headline. Each pass measures every chosen group once.
//!
//! Invariant: the results are on the disk after each group of each pass. A group that fails does not stop the
//! others; the report names the failure, and the run ends with an error.

use std::path::Path;
use std::time::Instant;

use clap::ValueEnum;
use pentad_bench_results::Sample;

use super::page::LAYOUT;
use super::{application, engines, limits, publish};
use crate::arguments::RunArguments;
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::passes::{answer, check_space, scratch, this_program};
use crate::report::Report;

/// The largest store, with its garbage.
const SPACE_BYTES: u64 = 5 << 30;

/// The start of the note about a failure.
pub(super) const FAILED: &str = "**a pass failed**";

/// Rows that are measured together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Group {
    Methods,
    SimdRDrive,
    Exoware,
    Zlayer,
    Engines,
    Application,
    Paths,
    Random,
    Tenfold,
    Urls,
    Transactions,
    Tables,
    Steady,
    Features,
    Limits,
    Snapshots,
    Node,
    Etcd,
    DEngine,
    Redis,
}

impl Group {
    /// The page of a group that has a block of its own, and so can come from another run than the others.
    pub(super) fn page(self) -> Option<&'static str> {
        match self {
            Self::Features | Self::Limits => Some("docs/benchmarks/store.md"),
            Self::Application | Self::Tables | Self::Steady => Some("docs/benchmarks/embedded.md"),
            Self::Engines | Self::Paths | Self::Random | Self::Tenfold | Self::Urls | Self::Transactions => {
                Some("bench/figures.md")
            }
            Self::DEngine => Some("docs/benchmarks.md"),
            Self::Redis => Some("docs/benchmarks/servers.md"),
            _ => None,
        }
    }

    /// Whether a group of [`crate::application`] measures this store.
    pub(crate) fn runs_on(self, kind: EngineKind) -> bool {
        match self {
            Self::Tables => matches!(kind, EngineKind::Pentad | EngineKind::Redb),
            Self::Steady if kind == EngineKind::Engine => false,
            _ => EngineKind::TRANSACTIONAL.contains(&kind),
        }
    }

    /// Whether a run without `--rows` measures it.
    fn is_default(self) -> bool {
        !matches!(
            self,
            Self::Paths
                | Self::Random
                | Self::Tenfold
                | Self::Urls
                | Self::Transactions
                | Self::Tables
                | Self::Steady
                | Self::Features
                | Self::Limits
        )
    }

    /// As it stands on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Methods => "methods",
            Self::SimdRDrive => "simd-r-drive",
            Self::Exoware => "exoware",
            Self::Zlayer => "zlayer",
            Self::Engines => "engines",
            Self::Application => "application",
            Self::Paths => "paths",
            Self::Random => "random",
            Self::Tenfold => "tenfold",
            Self::Urls => "urls",
            Self::Transactions => "transactions",
            Self::Tables => "tables",
            Self::Steady => "steady",
            Self::Features => "features",
            Self::Limits => "limits",
            Self::Snapshots => "snapshots",
            Self::Node => "node",
            Self::Etcd => "etcd",
            Self::DEngine => "d-engine",
            Self::Redis => "redis",
        }
    }
}

/// One group in one pass.
#[derive(Debug)]
pub(crate) struct Pass<'p> {
    pub(crate) arguments: &'p RunArguments,
    /// From 0.
    pub(crate) number: u32,
    /// Empty at the start, and removed at the end.
    pub(crate) directory: &'p Path,
    pub(crate) samples: Vec<Sample>,
    pub(crate) notes: Vec<String>,
}

impl Pass<'_> {
    /// Names rows or rivals that this run cannot measure.
    pub(crate) fn missing(&mut self, reason: &str) {
        self.notes.push(format!("**not measured**: {reason}"));
    }

    pub(super) fn note_versions(&mut self, kinds: &[EngineKind]) {
        let versions = Vec::from_iter(kinds.iter().filter_map(|kind| kind.version()));
        if !versions.is_empty() {
            self.notes.push(versions.join(", "));
        }
    }

    fn run(&mut self, group: Group, only: &[&str]) -> Result<()> {
        match group {
            Group::Exoware | Group::Zlayer if !cfg!(feature = "origins") => {
                self.missing("the program was built without the feature `origins`");
            }
            Group::Exoware if !cfg!(feature = "rocksdb") => self.missing(engines::NO_ROCKSDB),
            Group::Methods
            | Group::SimdRDrive
            | Group::Exoware
            | Group::Zlayer
            | Group::Snapshots
            | Group::Features => {
                let mut command = this_program("pairs", self.directory, self.arguments.quick)?;
                command.arg(group.name()).args(only);
                self.samples = answer(&mut command, group.name())?;
                self.notes.extend(version(group));
            }
            Group::Engines => engines::run(self)?,
            Group::Application
            | Group::Paths
            | Group::Random
            | Group::Tenfold
            | Group::Urls
            | Group::Transactions
            | Group::Tables
            | Group::Steady => {
                application::run(self, group, only)?;
            }
            Group::Limits => limits::run(self)?,
            #[cfg(feature = "cluster")]
            Group::Node | Group::Etcd | Group::DEngine => crate::cluster::headline(self, group)?,
            #[cfg(feature = "cluster")]
            Group::Redis => crate::cluster::beside_redis(self)?,
            #[cfg(not(feature = "cluster"))]
            Group::Node | Group::Etcd | Group::DEngine | Group::Redis => {
                self.missing("the program was built without the feature `cluster`");
            }
        }
        Ok(())
    }
}

fn version(group: Group) -> Option<String> {
    #[cfg(feature = "origins")]
    use pentad_bench_origins as origins;
    match group {
        Group::SimdRDrive => EngineKind::SimdRDrive.version(),
        #[cfg(all(feature = "origins", feature = "rocksdb"))]
        Group::Exoware => {
            let rocksdb = EngineKind::RocksDb.version()?;
            Some(format!("`RocksStore` of exoware-simulator {}, on {rocksdb}", origins::ROCKS_VERSION))
        }
        #[cfg(feature = "origins")]
        Group::Zlayer => Some(format!("`KvStore` of zlayer-agent {}", origins::KV_VERSION)),
        _ => None,
    }
}

/// The groups that `--rows` chooses, each with the texts that its rows must contain.
fn chosen(rows: &[String]) -> Result<Vec<(Group, Vec<&str>)>> {
    let mut groups: Vec<_> = Group::value_variants().iter().map(|group| (*group, Vec::new())).collect();
    for row in rows {
        let (name, text) = row.split_once('/').unwrap_or((row, ""));
        let Some((_, texts)) = groups.iter_mut().find(|(group, _)| group.name() == name) else {
            let names = Vec::from_iter(Group::value_variants().iter().map(|group| group.name())).join(", ");
            return Err(Error::Usage(format!("there is no group of rows {name:?}; there are {names}")));
        };
        texts.push(text);
    }
    groups.retain(|(group, texts)| if rows.is_empty() { group.is_default() } else { !texts.is_empty() });
    Ok(groups)
}

/// Measures, reports, and publishes if the arguments ask for it.
pub(crate) fn perform(arguments: &RunArguments) -> Result<()> {
    let groups = chosen(&arguments.rows)?;
    let (out, quick) = (arguments.out(), arguments.quick);
    let mut report = Report::new(&arguments.dir)?;
    check_space(&arguments.dir, if quick { SPACE_BYTES / 5 } else { SPACE_BYTES })?;
    let passes = arguments.passes.unwrap_or(if quick { 1 } else { 5 });
    if passes > 0 {
        report.machine.sample_processors().map_err(Error::Report)?;
    }
    let commit = report.machine.commit.clone();
    if arguments.add {
        report.resume(&out, &LAYOUT, passes)?;
    }
    report.quick |= quick;
    if arguments.publish.is_some() {
        let measured = Vec::from_iter(groups.iter().map(|(group, _)| group.name()));
        publish::check_plan(&report, &commit, &measured, passes)?;
    }
    let mut failures = 0;
    for (number, (group, only)) in (0..passes).flat_map(|pass| groups.iter().map(move |it| (pass, it))) {
        let begun = Instant::now();
        let scratch = scratch(&arguments.dir)?;
        let mut pass = Pass { arguments, number, directory: scratch.path(), samples: vec![], notes: vec![] };
        if let Err(error) = pass.run(*group, only) {
            eprintln!("error: {error}");
            failures += 1;
            pass.notes.push(format!("{FAILED}: {error}"));
        }
        let results = &mut report.results;
        if number == 0 {
            results.forget(group.name());
        }
        pass.samples.into_iter().for_each(|sample| results.add(group.name(), sample));
        pass.notes.into_iter().for_each(|note| results.note(group.name(), &note));
        // A group that `--add` measures again keeps its place.
        let place = |name: &str| Group::value_variants().iter().position(|group| group.name() == name);
        results.rows.sort_by_key(|row| place(&row.group));
        results.notes.sort_by_key(|(group, _)| place(group));
        report.save(&out, &LAYOUT)?;
        scratch.close().map_err(Error::file(&arguments.dir))?;
        let seconds = begun.elapsed().as_secs_f64();
        eprintln!("pass {} of {passes}: {} took {seconds:.1} s", number + 1, group.name());
    }
    report.print(&out, &LAYOUT);
    if let Some(root) = &arguments.publish {
        publish::write_pages(&report, root)?;
    }
    match failures {
        0 => Ok(()),
        _ => Err(Error::System { what: "the headline", reason: format!("{failures} measurements failed") }),
    }
}

#[cfg(test)]
mod tests {
    use super::{Group, chosen};

    #[test]
    fn rows_choose_groups_and_an_unknown_group_is_named() {
        assert_eq!(chosen(&[]).unwrap().len(), 11);
        let rows = ["etcd", "methods/read", "methods/set"].map(str::to_owned);
        assert_eq!(chosen(&rows).unwrap(), [(Group::Methods, vec!["read", "set"]), (Group::Etcd, vec![""])]);
        let error = chosen(&["lmdb".to_owned()]).unwrap_err().to_string();
        assert!(error.contains("\"lmdb\"") && error.contains("simd-r-drive"), "{error}");
    }
}
