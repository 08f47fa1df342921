//! Wakes a task when a file in a directory changes. A process that follows the log of another process uses
//! this to sleep while the writer is idle. Only Linux supports it.
//!
//! One inotify instance and one thread serve the whole process:
//!
//! 1. `Subscription::new` adds a one-shot watch for the directory, and lists the task under that watch.
//! 2. At the first change, the thread takes all tasks of the watch from the list, and wakes them.
//! 3. A task that wants to hear of a further change subscribes again.
//!
//! Invariant: a subscription fires once, so a busy writer pays for no notifications.
//!
//! A task can also be woken without a change: if the thread fails or the kernel loses events, the thread
//! wakes all tasks. So a woken task must look for itself whether anything has changed.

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

    /// The notifier of this process. It has no lock, because a forked child must be able to replace it.
    static NOTIFIER: ArcSwapOption<Notifier> = ArcSwapOption::const_empty();

    #[derive(Debug)]
    struct Notifier {
        inotify: Uninherited<OwnedFd>,
        state: Mutex<State>,
    }

    #[derive(Debug, Default)]
    struct State {
        /// The waiting tasks by inotify's watch descriptor. All tasks for one directory share a watch.
        tasks_by_watch: HashMap<i32, Vec<Arc<Task>>>,
        /// Whether a thread runs [`Notifier::serve`].
        has_thread: bool,
    }

    impl Notifier {
        /// The notifier of this process. Creates it at the first call, and again in a forked child.
        fn of_process() -> io::Result<Arc<Self>> {
            loop {
                let current = NOTIFIER.load_full();
                // In a forked child, `get` fails for the descriptor of the parent.
                if let Some(notifier) = &current
                    && notifier.inotify.get().is_ok()
                {
                    return Ok(Arc::clone(notifier));
                }
                let inotify = Uninherited::open(|| Ok(inotify::init(CreateFlags::CLOEXEC)?))?;
                let created = Arc::new(Self { inotify, state: Mutex::default() });
                // Another thread may be faster. The next turn of the loop returns the notifier that has won.
                NOTIFIER.compare_and_swap(&current, Some(created));
            }
        }

        fn state(&self) -> MutexGuard<'_, State> {
            self.state.lock().unwrap_or_else(PoisonError::into_inner)
        }

        /// The thread of the notifier: waits for events, and wakes their tasks. It ends after an error or a
        /// lost event.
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
            // Any task may have missed its event, so wake them all. The reset also clears `has_thread`, so
            // the next subscription starts a new thread.
            let state = std::mem::take(&mut *self.state());
            for task in state.tasks_by_watch.values().flatten() {
                task.wake();
            }
        }
    }

    /// Wakes a task once, when a file in the directory is next written, renamed, or closed after writing.
    /// Dropping the subscription cancels that.
    #[derive(Debug)]
    pub(crate) struct Subscription {
        notifier: Arc<Notifier>,
        watch: i32,
        task: Arc<Task>,
    }

    impl Subscription {
        pub(crate) fn new(dir: &SharedDirectory, task: Task) -> io::Result<Self> {
            // This is true only in a test that runs the code of the other platforms on Linux.
            if !crate::env::ipc::directory::uses_linux() {
                return Err(io::ErrorKind::Unsupported.into());
            }
            let notifier = Notifier::of_process()?;
            let task = Arc::new(task);
            // The lock is held until the task is listed. Otherwise the thread could handle the only event of
            // the new watch before it can find the task.
            let mut state = notifier.state();
            if !state.has_thread {
                let served = Arc::clone(&notifier);
                std::thread::Builder::new().name("pentad-notify".to_owned()).spawn(move || served.serve())?;
                state.has_thread = true;
            }
            let events = WatchFlags::MODIFY | WatchFlags::MOVED_TO | WatchFlags::CLOSE_WRITE;
            // If another task watches this directory already, the call returns that task's watch. Without
            // `MASK_ADD`, the call would replace that watch, which misses events for a moment.
            let flags = events | WatchFlags::ONESHOT | WatchFlags::MASK_ADD;
            let watch = inotify::add_watch(notifier.inotify.get()?, dir.path()?, flags)?;
            state.tasks_by_watch.entry(watch).or_default().push(Arc::clone(&task));
            drop(state);
            Ok(Self { notifier, watch, task })
        }
    }

    impl Drop for Subscription {
        fn drop(&mut self) {
            // A forked child has nothing to cancel.
            let Ok(inotify) = self.notifier.inotify.get() else { return };
            let mut state = self.notifier.state();
            // The list is gone if the subscription has fired.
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
