//! The process of one engine: does one stage and writes its outcome, one line of JSON, to standard output.

use std::fs;

use crate::arguments::StageArguments;
use crate::data::{DataSet, Size};
use crate::engines::{
    Durability, Engine, EngineKind, Fjall, Limit, Lmdb, Pentad, PentadEngine, Place, Redb, SimdRDrive,
};
use crate::error::{Error, Result};
use crate::measure::MemoryLimit;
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
        durability: if arguments.stage == Stage::Durable {
            Durability::Durable
        } else {
            Durability::Unsynced
        },
        retention_off: matches!(arguments.stage, Stage::Short | Stage::Records | Stage::Mixed),
        compressed: arguments.stage == Stage::Compressed,
    };
    let outcome = match arguments.engine {
        EngineKind::Pentad => arguments.stage.perform::<Pentad>(&place),
        EngineKind::Engine => arguments.stage.perform::<PentadEngine>(&place),
        EngineKind::Limit => arguments.stage.perform::<Limit>(&place),
        EngineKind::SimdRDrive => arguments.stage.perform::<SimdRDrive>(&place),
        EngineKind::Lmdb => arguments.stage.perform::<Lmdb>(&place),
        EngineKind::Redb => arguments.stage.perform::<Redb>(&place),
        EngineKind::Fjall => arguments.stage.perform::<Fjall>(&place),
        #[cfg(feature = "rocksdb")]
        EngineKind::RocksDb => arguments.stage.perform::<crate::engines::RocksDb>(&place),
        #[cfg(not(feature = "rocksdb"))]
        EngineKind::RocksDb => Err(Error::Usage("this program was built without rocksdb".to_owned())),
    }?;
    outcome.print()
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
