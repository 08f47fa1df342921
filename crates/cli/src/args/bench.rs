//! The arguments of `bench`, which measures a store with the workloads of the Yahoo! Cloud Serving Benchmark
//! (YCSB). The doc comments on the types and their fields are the text of `--help`.

use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use pentad_ycsb::{Distribution, Workload};

use super::{ConsistencyLevel, entries, size};

pub(super) const BENCH_AFTER_HELP: &str = "\
Workloads of YCSB:
  a  50 % reads, 50 % updates          d  95 % reads of the latest rows, 5 % inserts
  b  95 % reads, 5 % updates           e  95 % scans of up to 100 rows, 5 % inserts
  c  reads only                        f  50 % reads, 50 % read-modify-writes

--store names a new directory on the disk to measure. In a cluster or a bucket the rows go into a new
namespace, and their commits push older ones out of the batch log. Both are removed at the end,
also after Ctrl-C.

With --rate, latency is measured from the time at which the operation was scheduled.

Examples:
  pentad --store /srv/scratch bench
  pentad --endpoints 127.0.0.1:7420 bench --workloads b --clients 64 --rate 5000 --time 1m";

/// Arguments of `bench`.
#[derive(Args, Debug)]
pub(crate) struct BenchArgs {
    /// The workloads, separated by commas
    #[arg(long, value_name = "LETTERS", value_delimiter = ',')]
    #[arg(value_parser = parse_workload, default_value = "a,b,c,f,d,e")]
    pub(crate) workloads: Vec<Workload>,
    /// The number of rows to load first
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1..=10_000_000_000))]
    pub(crate) rows: u64,
    /// The length of a value
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = size::within::<u32>(0..=1 << 20))]
    pub(crate) value_bytes: u32,
    /// The shape of the keys
    #[arg(long, value_enum, value_name = "SHAPE", default_value_t = KeyShape::Random16)]
    pub(crate) keys: KeyShape,
    /// The duration of each workload
    #[arg(long, value_name = "TIME", value_parser = entries::parse_duration, default_value = "3s")]
    pub(crate) time: Duration,
    /// The number of clients; each has one operation in flight
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = value_parser!(u32).range(1..=1_024))]
    pub(crate) clients: u32,
    /// Total operations per second [default: as many as possible]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    pub(crate) rate: Option<u32>,
    /// The share of reads or scans [default: as in the workload]
    #[arg(long, value_name = "PERCENT", value_parser = value_parser!(u8).range(..=100))]
    pub(crate) reads: Option<u8>,
    /// The key distribution: zipfian, latest or uniform [default: as in the workload]
    #[arg(long, value_name = "NAME", value_parser = parse_distribution)]
    pub(crate) distribution: Option<Distribution>,
    /// In a directory: do not wait for the disk after each write
    #[arg(long)]
    pub(crate) no_sync: bool,
    /// With --endpoints: linearizable, lease or eventual [default: linearizable]
    #[arg(long, value_enum, value_name = "LEVEL", hide_possible_values = true)]
    pub(crate) consistency: Option<ConsistencyLevel>,
}

/// The form of the keys.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum KeyShape {
    /// 16 random bytes
    Random16,
    /// `user:` and twelve digits, ascending
    User,
    /// Long paths with common prefixes
    Path,
}

/// Finds a workload by its letter, in any case. The letter is the name of the workload's variant.
fn parse_workload(text: &str) -> Result<Workload, &'static str> {
    let is_named = |workload: &Workload| format!("{workload:?}").eq_ignore_ascii_case(text);
    Workload::ALL.into_iter().find(is_named).ok_or("expected a letter from a to f")
}

fn parse_distribution(text: &str) -> Result<Distribution, &'static str> {
    match text {
        "zipfian" => Ok(Distribution::Zipfian),
        "latest" => Ok(Distribution::Latest),
        "uniform" => Ok(Distribution::Uniform),
        _ => Err("expected zipfian, latest or uniform"),
    }
}
