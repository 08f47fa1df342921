//! Allocates the file of the next log segment in advance. That can take the file system tens of milliseconds,
//! for which the commit that fills a segment should not wait.
//!
//! The writer asks for the file some time before its segment is full. A background task prepares the file
//! under a temporary name, and the writer renames it:
//!
//! ```text
//! Unwanted --request--> Requested --prepare--> Preparing --> Ready --take--> Unwanted
//! ```
//!
//! `take` and `cancel` lead to `Unwanted` from every state. So if the task is late, the writer creates a file
//! itself, and the task removes the file that it was preparing.
//!
//! Invariants: the temporary name belongs to the ready file, or to none. An unused file is removed when the
//! writer begins another segment, becomes idle, or closes the log.

use std::io;
use std::path::Path;
use std::sync::PoisonError;

use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{Access, Disk, File, Trigger};
use crate::format::names;

/// The file of the next log segment.
#[derive(Debug, Default)]
pub(crate) struct NextFile {
    state: Mutex<State>,
    /// Held throughout [`Self::prepare`]. A second caller could otherwise give the name to another file.
    preparing: Mutex<()>,
    /// Wakes the task at each new request.
    pub(crate) is_requested: Trigger,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Unwanted,
    Requested {
        length: u64,
    },
    Preparing,
    Ready {
        file: Box<dyn File>,
        length: u64,
    },
}

impl NextFile {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Asks for a file of `length` bytes. The writer calls this. It changes nothing while an earlier request
    /// is open.
    pub(in crate::log) fn request(&self, length: u64) {
        let mut state = self.state();
        if matches!(*state, State::Unwanted) {
            *state = State::Requested { length };
            drop(state);
            self.is_requested.fire();
        }
    }

    /// Creates a requested file. After a failure the writer creates one itself, and reports any error then.
    pub(crate) fn prepare(&self, disk: &dyn Disk, dir: &Path) {
        let _preparing = self.preparing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = self.state();
        let State::Requested { length } = *state else { return };
        *state = State::Preparing;
        drop(state);

        // The state is unlocked meanwhile, so that the writer never waits for the allocation.
        let created = create(disk, dir, length);
        let mut state = self.state();
        if let Ok(file) = created
            && matches!(*state, State::Preparing)
        {
            *state = State::Ready { file, length };
            return;
        }
        // The creation has failed, or the writer has ended the request meanwhile.
        drop(state);
        remove(disk, dir);
    }

    /// Ends the request, for the writer. If the file is ready and has `wanted_length`, renames it to `path`
    /// and returns it. Any other ready file is removed.
    pub(in crate::log) fn take(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        path: &Path,
        wanted_length: u64,
    ) -> Option<Box<dyn File>> {
        let previous = std::mem::take(&mut *self.state());
        let State::Ready { file, length } = previous else { return None };
        if length == wanted_length {
            let renamed = disk.rename(&dir.join(names::SEGMENT_NEW), path);
            if renamed.is_ok() {
                return Some(file);
            }
        }
        drop(file);
        remove(disk, dir);
        None
    }

    /// Ends the request, and frees the space of the file.
    pub(in crate::log) fn cancel(&self, disk: &dyn Disk, dir: &Path) {
        let was_ready = matches!(std::mem::take(&mut *self.state()), State::Ready { .. });
        if was_ready {
            remove(disk, dir);
        }
    }
}

fn create(disk: &dyn Disk, dir: &Path, length: u64) -> io::Result<Box<dyn File>> {
    let file = disk.open(&dir.join(names::SEGMENT_NEW), Access::CreateNew)?;
    file.allocate_whole(0, length)?;
    Ok(file)
}

/// Removes the temporary file. If this fails, the next open removes it.
fn remove(disk: &dyn Disk, dir: &Path) {
    drop(disk.remove_file(&dir.join(names::SEGMENT_NEW)));
}
