//! A real disk with a gate in front of every sync. While the gate is shut, syncs wait.

use std::sync::{Arc, Condvar, Mutex};

use pentad_engine::env::RealDisk;
use pentad_engine::env::sim::{HookedDisk, Op};

/// The gate. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Gate {
    shared: Arc<(Mutex<State>, Condvar)>,
}

#[derive(Debug, Default)]
struct State {
    shut: bool,
    waiting: usize,
}

impl Gate {
    /// The real disk behind this gate.
    pub(crate) fn disk(&self) -> HookedDisk {
        let gate = self.clone();
        HookedDisk::new(RealDisk, move |op, _| {
            if matches!(op, Op::Sync | Op::SyncDir) {
                gate.pass();
            }
        })
    }

    pub(crate) fn shut(&self) {
        self.shared.0.lock().unwrap().shut = true;
    }

    pub(crate) fn open(&self) {
        self.shared.0.lock().unwrap().shut = false;
        self.shared.1.notify_all();
    }

    /// How many syncs are waiting.
    pub(crate) fn waiting(&self) -> usize {
        self.shared.0.lock().unwrap().waiting
    }

    fn pass(&self) {
        let mut state = self.shared.0.lock().unwrap();
        state.waiting += 1;
        while state.shut {
            state = self.shared.1.wait(state).unwrap();
        }
        state.waiting -= 1;
    }
}
