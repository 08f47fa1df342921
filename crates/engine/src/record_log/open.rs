//! Opens a record log in the same way as a store, with records instead of commits.
//!
//! Invariant: nothing is changed before the whole log was read and found valid. A log that has lost
//! acknowledged records must not be continued, because its owner would then contradict what it has promised
//! to others.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use super::core::Core;
use super::handle::RecordLog;
use super::options::RecordLogOptions;
use super::queue::Queue;
use super::replay::Image;
use super::scribe::Scribe;
use super::share::Sharing;
use crate::env::lock::{Mutex, OnceLock};
use crate::env::{LockMode, RememberingDisk};
use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::{Identity, LogKind};
use crate::format::limits::Alignment;
use crate::format::{align_up, names};
use crate::log::announce::Announced;
use crate::log::catalog_file::CatalogFile;
use crate::log::create::{Plan, find_or_create, sync_name};
use crate::log::directory::{hold, take_lock};
use crate::log::recovery::end_numbers::check_numbers;
use crate::log::recovery::policy::Policy;
use crate::log::recovery::resume::resume;
use crate::log::recovery::{Checkpointed, recover, replay_undecided};
use crate::log::reserve::Reserve;
use crate::log::segment_table::SegmentTable;
use crate::log::writer::{PAGE_BYTES, Shared};

impl RecordLog {
    pub(super) fn open_with(path: &Path, options: &RecordLogOptions) -> Result<Self> {
        let plan = Plan { kind: LogKind::Records, alignment: Alignment::Compact };
        find_or_create(&options.environment, path, plan, options.create).map_err(with_next_step)?;
        let (dir, environment) = hold(&options.environment, path, names::IDENTITY)?;
        let options = &options.clone().environment(environment);
        let disk = &options.environment.disk;
        let lock = take_lock(&**disk, &dir, LockMode::Exclusive)?;
        let identity = find_or_create(&options.environment, &dir, plan, false).map_err(with_next_step)?;
        if identity.features.read_only_compatible != 0 {
            let text = format!(
                "{} uses features that this program cannot write (bits {:#x})",
                dir.display(),
                identity.features.read_only_compatible
            );
            return Err(Error::newer_format(text));
        }
        sync_name(&**disk, &dir)?;
        let core = load(dir, *identity, options).map_err(with_next_step)?;
        *core.lock.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = Some(lock);
        Self::new(Arc::new(core))
    }
}

fn load(dir: std::path::PathBuf, identity: Identity, options: &RecordLogOptions) -> Result<Core> {
    let mut environment = options.environment.clone();
    let poisoned = Arc::new(OnceLock::new());
    environment.disk = Arc::new(RememberingDisk::new(environment.disk, Arc::clone(&poisoned)));
    let segments = Arc::new(SegmentTable::default());
    let mut image = Image::new(Arc::clone(&segments));
    let none = Checkpointed::default();
    let recovered = recover(&environment.disk, &dir, &identity, &mut Policy::Refuse, &none, &mut image)?;
    let floor = recovered.catalog.floor.0;
    image.check(&dir, floor)?;
    let mut end = recovered.state;
    if let Some(active) = recovered.active.as_ref().filter(|active| !active.undecided.is_empty()) {
        // The undecided frames are replayed on a copy first, because a refusal must come before they are
        // written again.
        let mut tried = image.clone();
        replay_undecided(active, &identity, &mut end, &mut Policy::Refuse, &mut tried)?;
        active.segment.set_end(active.durable_end);
        tried.check(&dir, floor)?;
    }
    check_numbers(&dir, &recovered, &end)?;

    segments.change(recovered.segments.iter().cloned(), &[]);
    let catalog = CatalogFile::new(Arc::clone(&environment.disk), dir.clone(), recovered.catalog.clone());
    let segment_bytes = align_up(options.segment_bytes, PAGE_BYTES);
    let shared = Shared {
        environment: environment.clone(),
        dir: dir.clone(),
        identity,
        catalog: Arc::new(catalog),
        segments: Arc::clone(&segments),
        next_segment: Arc::new(AtomicU64::new(0)),
        reserve: Arc::new(Reserve::find(&environment.disk, &dir, segment_bytes, &segments)),
    };
    let writer = resume(shared, recovered, &mut image)?;
    if let Some(error) = poisoned.get() {
        return Err(error.clone());
    }
    image.check(&dir, floor)?;
    let (index, written) = image.finish();
    let sharing = Sharing::new(Announced::by(&identity, &writer.shared.catalog), segment_bytes);
    let clock = Arc::clone(&environment.clock);
    let closing = Arc::new(AtomicBool::new(false));
    let waits_for_room = options.waits_for_room && environment.background;
    let closes = waits_for_room.then(|| Arc::clone(&closing));
    Ok(Core {
        environment,
        dir,
        alignment: identity.alignment.bytes(),
        recent_bytes: options.recent_bytes,
        segments,
        queue: Queue::new(index),
        scribe: Mutex::new(Some(Scribe { writer, clock, written, closes })),
        sharing,
        poisoned,
        closing,
        lock: Mutex::new(None),
    })
}

/// Adds advice to an error that reports damage.
fn with_next_step(error: Error) -> Error {
    if error.kind() != ErrorKind::Damaged {
        return error;
    }
    let step = "nothing was changed; what this log has acknowledged is not there any more, so it must not be gone on with: \
                the member that it belongs to has to be removed and to join anew, with an empty directory";
    Error::new(ErrorKind::Damaged, format!("{error}; {step}"))
}
