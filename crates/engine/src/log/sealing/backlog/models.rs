//! Loom models of the backlog: a writer that syncs, beside a task that seals.

use loom::sync::atomic::{AtomicBool, Ordering};
use loom::sync::{Arc, Mutex};
use loom::thread;

use super::Backlog;
use crate::error::{Error, ErrorKind};
use crate::log::writer::WriteFailure;

#[test]
fn loom_a_sync_finds_every_earlier_segment_sealed_once_and_in_order() {
    loom::model(|| {
        let backlog = Arc::new(Backlog::new());
        let sealed = Arc::new(Mutex::new(Vec::new()));
        let seal_all = |backlog: &Backlog<u32>, sealed: &Mutex<Vec<u32>>| {
            let seal = |id: &u32| {
                sealed.lock().unwrap().push(*id);
                Ok(())
            };
            backlog.seal_while(|_| true, seal).unwrap();
        };
        backlog.push(1);
        let task = {
            let backlog = Arc::clone(&backlog);
            let sealed = Arc::clone(&sealed);
            thread::spawn(move || seal_all(&backlog, &sealed))
        };
        backlog.push(2);
        seal_all(&backlog, &sealed);
        assert_eq!(*sealed.lock().unwrap(), [1, 2]);
        task.join().unwrap();
        assert_eq!(*sealed.lock().unwrap(), [1, 2]);
    });
}

#[test]
fn loom_no_sync_succeeds_after_the_task_has_taken_the_only_report_of_a_failure() {
    loom::model(|| {
        let backlog = Arc::new(Backlog::<u32>::new());
        let is_unreported = Arc::new(AtomicBool::new(true));
        let sync_file = |is_unreported: &AtomicBool| {
            if is_unreported.swap(false, Ordering::Relaxed) {
                return Err(WriteFailure::Fatal(Error::new(ErrorKind::Poisoned, "lost pages")));
            }
            Ok(())
        };
        let task = {
            let backlog = Arc::clone(&backlog);
            let is_unreported = Arc::clone(&is_unreported);
            thread::spawn(move || backlog.sync(|| sync_file(&is_unreported)))
        };
        assert!(backlog.sync(|| sync_file(&is_unreported)).is_err());
        assert!(task.join().unwrap().is_err());
    });
}
