//! The six workloads, as mixes of one kind of read and one kind of write.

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
    /// The share of the reads or scans.
    pub reads_percent: u8,
    /// The choice of rows.
    pub distribution: Distribution,
}

impl Workload {
    /// All workloads. Those that insert come last, so that the others see a table of the same size.
    pub const ALL: [Self; 6] = [Self::A, Self::B, Self::C, Self::F, Self::D, Self::E];

    /// The standard mix.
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
