//! The command line, and what it comes to: which engines, which workloads, which data.

use std::path::PathBuf;

use clap::{ArgGroup, Args, Parser, Subcommand};

use crate::data::{DataSet, Shape, Size};
use crate::engines::EngineKind;
use crate::error::{Error, Result};
use crate::headline::Group;
use crate::workloads::{Stage, WORKLOADS};

/// Measures Pentad beside other stores. Runs the headline, unless an option chooses long workloads.
#[derive(Debug, Parser)]
#[command(name = "pentad-bench", version, args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) run: RunArguments,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// One stage of one engine; this is how the program starts itself
    #[command(hide = true)]
    Stage(StageArguments),
    /// One group of the headline that times pairs of calls
    #[command(hide = true)]
    Pairs(PairsArguments),
    /// One workload with transactions on one store
    #[command(hide = true)]
    Application(ApplicationArguments),
    /// One node, as the program starts itself for it
    #[cfg(feature = "cluster")]
    #[command(hide = true)]
    ClusterNode(NodeArguments),
    /// The echo that times a round trip
    #[cfg(feature = "cluster")]
    #[command(hide = true)]
    ClusterEcho,
    /// Serves a directory to Redis clients
    #[cfg(feature = "cluster")]
    #[command(hide = true)]
    ServedDirectory { directory: PathBuf },
}

/// Arguments of the process of one node.
#[cfg(feature = "cluster")]
#[derive(Clone, Debug, Args)]
pub(crate) struct NodeArguments {
    #[arg(long)]
    pub(crate) directory: PathBuf,
    /// A node of the cluster that it joins; without one it begins a cluster
    #[arg(long)]
    pub(crate) join: Option<String>,
}

/// Arguments of a run.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("workloads_of_hours").multiple(true).args(["long", "workloads", "sizes", "shapes", "memory_part"]))]
pub(crate) struct RunArguments {
    /// Only these groups: engines, application, methods, simd-r-drive, exoware, zlayer, snapshots, node, etcd,
    /// d-engine, redis. Only on request: paths, random, tenfold, urls, transactions, tables, steady, features, limits.
    /// In most groups, GROUP/TEXT chooses the rows whose names contain TEXT
    #[arg(long, value_delimiter = ',', value_name = "GROUPS", conflicts_with = "workloads_of_hours")]
    pub(crate) rows: Vec<String>,
    /// The directory tree whose files are the keys of the group `paths`. It must not change during the run
    #[arg(long, default_value = "/usr", value_name = "DIR")]
    pub(crate) paths: PathBuf,
    /// Run the long workloads instead of the headline: hours. --workloads, --sizes, --shapes and --memory-part imply it
    #[arg(long)]
    pub(crate) long: bool,
    /// A tenth of the entries. The headline then has one pass, and the long workloads one data set
    #[arg(long)]
    pub(crate) quick: bool,
    /// Only these engines, in any order; Pentad is added, because everything is compared with it
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) engines: Vec<EngineKind>,
    /// Only these workloads: W1, W2, W3, W5, W8, mixed, large, documents, records
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) workloads: Vec<String>,
    /// Only these sizes
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) sizes: Vec<Size>,
    /// Only these shapes of keys; with sizes named as well, each size with each shape
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    pub(crate) shapes: Vec<Shape>,
    /// How often everything is run; 0 with --add only reports [default: 5, or 3 for the long workloads]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(..=99), requires_if("0", "add"))]
    pub(crate) passes: Option<u32>,
    /// Larger than memory: each stage may take only one part in so many of the bytes of keys and values, page cache included, and
    /// what this program itself needs beside the store
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(2..=64))]
    pub(crate) memory_part: Option<u64>,
    /// Where the data goes, in a temporary directory that is removed afterwards
    #[arg(long, default_value = "target/bench", value_name = "DIR")]
    pub(crate) dir: PathBuf,
    /// Where the tables and the results as JSON go [default: `report` in the directory of the data]
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// Keep the other groups or data sets of the last run, which must be of this machine and commit
    #[arg(long)]
    pub(crate) add: bool,
    /// Write the measured groups into the docs of this repository. Refuses a changed tree, a busy machine, --quick
    /// and fewer than three passes
    #[arg(long, value_name = "DIR", conflicts_with = "workloads_of_hours")]
    pub(crate) publish: Option<PathBuf>,
    /// The program of bench/d-engine, for the headline
    #[arg(long, value_name = "PROGRAM", conflicts_with = "workloads_of_hours")]
    pub(crate) d_engine: Option<PathBuf>,
}

/// Arguments of the process that times pairs of calls.
#[derive(Debug, Args)]
pub(crate) struct PairsArguments {
    #[arg(long)]
    pub(crate) directory: PathBuf,
    #[arg(long)]
    pub(crate) quick: bool,
    pub(crate) group: Group,
    /// Only the rows whose names contain one of these texts
    pub(crate) only: Vec<String>,
}

/// Arguments of the process that runs a workload with transactions.
#[derive(Debug, Args)]
pub(crate) struct ApplicationArguments {
    #[arg(long)]
    pub(crate) directory: PathBuf,
    #[arg(long)]
    pub(crate) quick: bool,
    #[arg(long, default_value = "/usr")]
    pub(crate) paths: PathBuf,
    pub(crate) engine: EngineKind,
    pub(crate) group: Group,
    /// Only the load, and the rows whose names contain one of these texts
    pub(crate) only: Vec<String>,
}

/// Arguments of the process that runs one stage.
#[derive(Clone, Debug, Args)]
pub(crate) struct StageArguments {
    #[arg(long)]
    pub(crate) engine: EngineKind,
    #[arg(long)]
    pub(crate) stage: Stage,
    #[arg(long)]
    pub(crate) size: Size,
    #[arg(long)]
    pub(crate) shape: Shape,
    #[arg(long)]
    pub(crate) quick: bool,
    #[arg(long)]
    pub(crate) directory: PathBuf,
    /// The control group that limits its memory
    #[arg(long)]
    pub(crate) group: Option<PathBuf>,
    #[arg(long)]
    pub(crate) memory_part: Option<u64>,
}

impl RunArguments {
    /// Whether the run is of the long workloads.
    pub(crate) fn is_long(&self) -> bool {
        let names = self.workloads.len() + self.sizes.len() + self.shapes.len();
        self.long || names > 0 || self.memory_part.is_some()
    }

    /// The directory of the report.
    pub(crate) fn out(&self) -> PathBuf {
        self.out.clone().unwrap_or_else(|| self.dir.join("report"))
    }

    /// The engines of the run, in the order of the columns.
    pub(crate) fn engines(&self) -> Result<Vec<EngineKind>> {
        if let Some(kind) = self.engines.iter().find(|kind| !kind.is_built_in()) {
            return Err(Error::Usage(format!(
                "this program was built without {0}: build it with `--features {0}` (cargo xtask bench does so when {0} \
                 is named); it needs libclang and a C++ compiler",
                kind.name()
            )));
        }
        let wanted = |kind: &EngineKind| {
            kind.is_built_in()
                && (self.engines.is_empty() || *kind == EngineKind::Pentad || self.engines.contains(kind))
        };
        Ok(EngineKind::ALL.into_iter().filter(wanted).collect())
    }

    /// The workloads of the run, as they are written in [`WORKLOADS`].
    pub(crate) fn workloads(&self) -> Result<Vec<String>> {
        let known = |given: &String| {
            let found = WORKLOADS.iter().find(|name| name.eq_ignore_ascii_case(given));
            found.map(|name| (*name).to_owned()).ok_or_else(|| {
                Error::Usage(format!("there is no workload {given:?}; there are {}", WORKLOADS.join(", ")))
            })
        };
        if self.workloads.is_empty() {
            return Ok(WORKLOADS.map(str::to_owned).to_vec());
        }
        self.workloads.iter().map(known).collect()
    }

    pub(crate) fn data_sets(&self) -> Vec<DataSet> {
        let data = |(size, shape)| DataSet { size, shape, quick: self.quick, memory_part: self.memory_part };
        if !self.sizes.is_empty() || !self.shapes.is_empty() {
            // With sizes alone, their random keys; with shapes alone, v100.
            let sizes = if self.sizes.is_empty() { &[Size::V100] } else { &self.sizes[..] };
            let shapes = if self.shapes.is_empty() { &[Shape::Random16] } else { &self.shapes[..] };
            return sizes
                .iter()
                .flat_map(|size| shapes.iter().map(|shape| (*size, *shape)))
                .map(data)
                .collect();
        }
        let full = [
            (Size::V100, Shape::Random16),
            (Size::V100, Shape::User),
            (Size::V100, Shape::Path),
            (Size::V8, Shape::Random16),
            (Size::V1k, Shape::Random16),
            (Size::V4k, Shape::Random16),
            (Size::V100Ten, Shape::Random16),
        ];
        full.into_iter().take(if self.quick { 1 } else { full.len() }).map(data).collect()
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::Arguments;
    use crate::engines::EngineKind;

    fn run(line: &str) -> super::RunArguments {
        Arguments::try_parse_from(line.split(' ')).unwrap().run
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn the_headline_is_the_default_and_the_only_run_that_is_published() {
        assert!(!run("bench --quick --engines lmdb --publish .").is_long());
        for long in ["--long", "--workloads W3", "--sizes v8", "--shapes path", "--memory-part 4"] {
            assert!(run(&format!("bench {long}")).is_long());
            assert!(Arguments::try_parse_from(format!("bench {long} --publish .").split(' ')).is_err());
        }
    }

    #[test]
    fn pentad_is_in_every_run_and_unknown_workloads_are_named() {
        let engines = run("bench --engines lmdb").engines().unwrap();
        assert_eq!(engines, [EngineKind::Pentad, EngineKind::Lmdb]);
        assert_eq!(run("bench --workloads w3,Mixed").workloads().unwrap(), ["W3", "mixed"]);
        let error = run("bench --workloads W11").workloads().unwrap_err().to_string();
        assert!(error.contains("W11") && error.contains("mixed"), "{error}");
    }

    #[test]
    fn sizes_and_shapes_choose_data_sets() {
        let names = |line| run(line).data_sets().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(names("bench --quick"), ["v100 random16, a tenth"]);
        assert_eq!(names("bench").len(), 7);
        assert_eq!(names("bench --sizes v8,v4k"), ["v8 random16", "v4k random16"]);
        assert_eq!(names("bench --shapes path"), ["v100 path"]);
        assert_eq!(names("bench --sizes v8 --shapes user,path"), ["v8 user", "v8 path"]);
        assert_eq!(names("bench --sizes v100-100m"), ["v100-100m random16"]);
    }
}
