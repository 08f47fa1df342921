//! Wakes a task when a file in a directory changes. One thread and one inotify instance serve the process.
//!
//! Invariant: a subscription fires once, so a busy writer pays for no notifications.

#[cfg(target_os = "linux")]
pub(crate) use linux::Subscription;

/// Other platforms have no subscriptions.
#[cfg(not(target_os = "linux"))]
#[derive(Debug)]
pub(crate) struct Subscription;

#[cfg(not(target_os = "linux"))]
impl Subscription {
    pub(crate) fn new(_: &crate::env::SharedDirectory, _: crate::env::Task) -> std::io::Result<Self> {
        Err(std::io::ErrorKind::Unsupported.into())
    }
}

#[cfg(target_os = "linux")]
mod linux {
    use std::collections::HashMap;
    use std::io;
    use std::mem::MaybeUninit;
    use std::os::fd::OwnedFd;
    use std::sync::{Arc, PoisonError};

    use arc_swap::ArcSwapOption;
    use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
    use rustix::io::Errno;

    use crate::env::lock::{Mutex, MutexGuard};
    use crate::env::{SharedDirectory, Task, Uninherited};

    /// Has no lock, because a forked child must be able to replace it.
    static NOTIFIER: ArcSwapOption<Notifier> = ArcSwapOption::const_empty();

    #[derive(Debug)]
    struct Notifier {
        inotify: Uninherited<OwnedFd>,
        state: Mutex<State>,
    }

    #[derive(Debug, Default)]
    struct State {
        tasks_by_watch: HashMap<i32, Vec<Arc<Task>>>,
        has_thread: bool,
    }

    impl Notifier {
        fn of_process() -> io::Result<Arc<Self>> {
            loop {
                let known = NOTIFIER.load_full();
                if let Some(notifier) = known.as_ref().filter(|notifier| notifier.inotify.get().is_ok()) {
                    return Ok(Arc::clone(notifier));
                }
                let inotify = Uninherited::open(|| Ok(inotify::init(CreateFlags::CLOEXEC)?))?;
                NOTIFIER.compare_and_swap(&known, Some(Arc::new(Self { inotify, state: Mutex::default() })));
            }
        }

        fn state(&self) -> MutexGuard<'_, State> {
            self.state.lock().unwrap_or_else(PoisonError::into_inner)
        }

        /// After an error or a lost event, all tasks subscribe again, which starts a new thread.
        fn serve(&self) {
            let Ok(inotify) = self.inotify.get() else { return };
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let mut events = inotify::Reader::new(inotify, &mut buffer);
            loop {
                match events.next() {
                    Ok(event) if !event.events().contains(ReadFlags::QUEUE_OVERFLOW) => {
                        let tasks = self.state().tasks_by_watch.remove(&event.wd());
                        for task in tasks.iter().flatten() {
                            task.wake();
                        }
                    }
                    Err(Errno::INTR) => {}
                    _ => break,
                }
            }
            let state = std::mem::take(&mut *self.state());
            for task in state.tasks_by_watch.values().flatten() {
                task.wake();
            }
        }
    }

    /// Wakes a task at the next write, rename or close of a written file, unless it is dropped before.
    #[derive(Debug)]
    pub(crate) struct Subscription {
        notifier: Arc<Notifier>,
        watch: i32,
        task: Arc<Task>,
    }

    impl Subscription {
        pub(crate) fn new(dir: &SharedDirectory, task: Task) -> io::Result<Self> {
            if !crate::env::ipc::directory::uses_linux() {
                return Err(io::ErrorKind::Unsupported.into());
            }
            let notifier = Notifier::of_process()?;
            let task = Arc::new(task);
            let mut state = notifier.state();
            if !state.has_thread {
                let served = Arc::clone(&notifier);
                std::thread::Builder::new().name("pentad-notify".to_owned()).spawn(move || served.serve())?;
                state.has_thread = true;
            }
            let events = WatchFlags::MODIFY | WatchFlags::MOVED_TO | WatchFlags::CLOSE_WRITE;
            // Without `MASK_ADD`, a watch that exists already is blind for a moment.
            let flags = events | WatchFlags::ONESHOT | WatchFlags::MASK_ADD;
            let watch = inotify::add_watch(notifier.inotify.get()?, dir.path()?, flags)?;
            state.tasks_by_watch.entry(watch).or_default().push(Arc::clone(&task));
            drop(state);
            Ok(Self { notifier, watch, task })
        }
    }

    impl Drop for Subscription {
        fn drop(&mut self) {
            let Ok(inotify) = self.notifier.inotify.get() else { return };
            let mut state = self.notifier.state();
            let Some(tasks) = state.tasks_by_watch.get_mut(&self.watch) else { return };
            tasks.retain(|task| !Arc::ptr_eq(task, &self.task));
            if tasks.is_empty() {
                state.tasks_by_watch.remove(&self.watch);
                // This fails if the watch has just fired.
                inotify::remove_watch(inotify, self.watch).ok();
            }
        }
    }
}
