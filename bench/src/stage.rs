//! The process of one engine: does one stage and writes its outcome, one line of JSON, to standard output.

use std::fs;

use crate::arguments::StageArguments;
use crate::data::{DataSet, Size};
use crate::engines::{Engine, EngineKind, Fjall, Limit, Lmdb, Pentad, PentadEngine, Place, Redb, SimdRDrive};
use crate::error::{Error, Result};
use crate::measure::MemoryLimit;
use crate::outcome::Outcome;
use crate::workloads::Stage;

/// Does what the arguments say.
pub(crate) fn perform(arguments: &StageArguments) -> Result<()> {
    if let Some(group) = &arguments.group {
        MemoryLimit::join(group)?;
    }
    let directory = arguments.directory.join(arguments.stage.store());
    fs::create_dir_all(&directory).map_err(Error::file(&directory))?;
    let place = Place {
        directory,
        data: DataSet {
            // Caches and maps are sized by the data set.
            size: if matches!(arguments.stage, Stage::Documents | Stage::Compressed | Stage::Records) {
                Size::V1k
            } else {
                arguments.size
            },
            shape: arguments.shape,
            quick: arguments.quick,
            memory_part: arguments.memory_part,
        },
        durable: arguments.stage == Stage::Durable,
        retention_off: matches!(
            arguments.stage,
            Stage::Overwrite
                | Stage::Short
                | Stage::Records
                | Stage::Mixed
                | Stage::Churn
                | Stage::Queue
                | Stage::Sessions
                | Stage::YcsbLoad
                | Stage::Ycsb
                | Stage::LargeLoad
                | Stage::LargeFill
                | Stage::LargeRead
        ),
        plain_calls: arguments.stage == Stage::Ordinary,
        compressed: arguments.stage == Stage::Compressed,
    };
    let outcome = match arguments.engine {
        EngineKind::Pentad => run::<Pentad>(arguments, &place),
        EngineKind::Engine => run::<PentadEngine>(arguments, &place),
        EngineKind::Limit => run::<Limit>(arguments, &place),
        EngineKind::SimdRDrive => run::<SimdRDrive>(arguments, &place),
        EngineKind::Lmdb => run::<Lmdb>(arguments, &place),
        EngineKind::Redb => run::<Redb>(arguments, &place),
        EngineKind::Fjall => run::<Fjall>(arguments, &place),
        #[cfg(feature = "rocksdb")]
        EngineKind::RocksDb => run::<crate::engines::RocksDb>(arguments, &place),
        #[cfg(not(feature = "rocksdb"))]
        EngineKind::RocksDb => Err(Error::Usage("this program was built without rocksdb".to_owned())),
    }?;
    outcome.print()
}

fn run<E: Engine>(arguments: &StageArguments, place: &Place) -> Result<Outcome> {
    arguments.stage.perform::<E>(place, arguments.session_seconds)
}

/// The settings of an engine, for the report.
pub(crate) fn settings(kind: EngineKind) -> &'static str {
    match kind {
        EngineKind::Pentad => Pentad::SETTINGS,
        EngineKind::Engine => PentadEngine::SETTINGS,
        EngineKind::Limit => Limit::SETTINGS,
        EngineKind::SimdRDrive => SimdRDrive::SETTINGS,
        EngineKind::Lmdb => Lmdb::SETTINGS,
        EngineKind::Redb => Redb::SETTINGS,
        EngineKind::Fjall => Fjall::SETTINGS,
        #[cfg(feature = "rocksdb")]
        EngineKind::RocksDb => crate::engines::RocksDb::SETTINGS,
        #[cfg(not(feature = "rocksdb"))]
        EngineKind::RocksDb => "not built in",
    }
}
