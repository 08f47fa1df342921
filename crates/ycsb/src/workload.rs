//! The six core workloads of YCSB, the Yahoo! Cloud Serving Benchmark.
//!
//! Each [`Workload`] has one kind of read and one kind of write. [`Workload::mix`] adds the standard share of
//! reads and the standard choice of rows. A benchmark may change both in the [`Mix`], and then generates its
//! operations from it.

/// A core workload of YCSB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// 50 % reads, 50 % updates.
    A,
    /// 95 % reads, 5 % updates.
    B,
    /// Reads only.
    C,
    /// 95 % reads of the latest rows, 5 % inserts.
    D,
    /// 95 % scans of up to 100 rows, 5 % inserts.
    E,
    /// 50 % reads, 50 % read-modify-writes.
    F,
}

/// How a client chooses among the existing rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distribution {
    /// A few rows are popular, and they are scattered over the table.
    Zipfian,
    /// The newest rows are popular.
    Latest,
    /// All rows are equally likely.
    Uniform,
}

/// A workload with the settings that a user may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mix {
    /// Decides the kind of the reads and of the writes.
    pub workload: Workload,
    /// The share of the reads or scans, from 0 to 100. All other operations are writes.
    pub reads_percent: u8,
    /// How a client chooses the row to read or to update.
    pub distribution: Distribution,
}

impl Workload {
    /// All workloads, in the order in which to run them. D and E come last, because they insert rows, and the
    /// others should all see a table of the same size.
    pub const ALL: [Self; 6] = [Self::A, Self::B, Self::C, Self::F, Self::D, Self::E];

    /// The mix that YCSB defines for this workload.
    pub fn mix(self) -> Mix {
        let reads_percent = match self {
            Self::A | Self::F => 50,
            Self::B | Self::D | Self::E => 95,
            Self::C => 100,
        };
        let distribution = if self == Self::D { Distribution::Latest } else { Distribution::Zipfian };
        Mix { workload: self, reads_percent, distribution }
    }
}

impl std::fmt::Display for Mix {
    /// For example `B: 95 % reads, 5 % updates`.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (reads, writes) = match self.workload {
            Workload::A | Workload::B | Workload::C => ("reads", "updates"),
            Workload::D => ("reads", "inserts"),
            Workload::E => ("scans", "inserts"),
            Workload::F => ("reads", "read-modify-writes"),
        };
        write!(f, "{:?}: {} % {reads}", self.workload, self.reads_percent)?;
        if self.reads_percent < 100 {
            write!(f, ", {} % {writes}", 100 - self.reads_percent)?;
        }
        Ok(())
    }
}
