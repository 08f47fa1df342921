//! F27: a process forks while it has a store open.
//!
//! A child may use only the locks of the C library that no other thread held at the fork, so this is the only
//! test in its binary.
#![cfg(unix)]
#![expect(unsafe_code, reason = "only the C library can fork")]

use std::io::{Read as _, Write as _, pipe};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pentad_core::turns::{Claim, Queue};
use pentad_engine::{Batch, ErrorKind, Options, Store, verify};
use pentad_testkit::until;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, waitpid};

/// Runs `work` in a child process, which ends with 0 if `work` returns true.
fn fork(work: impl FnOnce() -> bool) -> Pid {
    // SAFETY: `fork` requires that the child needs no lock that another thread holds. The C library resets its
    // allocator, and the children use no lock of a store of their parent.
    let child = unsafe { libc::fork() };
    assert!(child >= 0, "{}", std::io::Error::last_os_error());
    Pid::from_raw(child).unwrap_or_else(|| {
        let is_right = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).unwrap_or(false);
        // SAFETY: `_exit` has no requirements. It keeps the child out of the test harness.
        unsafe { libc::_exit(i32::from(!is_right)) }
    })
}

/// A child that hangs would hold the test's output open, so the drop kills a child that has not ended.
struct Child {
    pid: Pid,
    has_ended: bool,
}

impl Drop for Child {
    fn drop(&mut self) {
        if !self.has_ended {
            kill_process(self.pid, Signal::KILL).unwrap();
        }
    }
}

/// Waits for the end of a child, and fails if it hangs. `None` if a signal has killed it.
fn exit_code(pid: Pid) -> Option<i32> {
    let mut child = Child { pid, has_ended: false };
    let mut code = None;
    until("the child ends", || {
        if let Some((_, status)) = waitpid(Some(pid), WaitOptions::NOHANG).unwrap() {
            child.has_ended = true;
            code = status.exit_status();
        }
        child.has_ended
    });
    code
}

/// Whether a thread of the pool completes a durable commit.
fn serves_a_future(store: &Store) -> bool {
    let mut batch = Batch::new();
    batch.put("future", "1");
    let mut future = std::pin::pin!(store.submit(batch));
    (0..6_000).any(|_| {
        std::thread::sleep(Duration::from_millis(5));
        matches!(future.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(_)))
    })
}

/// An idle worker once kept the store of its killed parent locked. A child that dropped its copy of the handle
/// closed the store under the living parent.
#[test]
fn f27_a_forked_child_neither_keeps_nor_releases_the_lock_of_its_parent() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("store");

    let ((mut stop, mut stopper), (mut started, mut starter)) = (pipe().unwrap(), pipe().unwrap());
    let parent = fork(|| {
        let store = Store::open(&path).unwrap();
        store.put("first", "1").unwrap();
        fork(|| starter.write_all(b"!").is_ok() && stop.read_exact(&mut [0]).is_ok());
        kill_process(getpid(), Signal::KILL).is_ok()
    });
    drop(starter);
    assert_eq!(exit_code(parent), None, "the parent was killed");
    started.read_exact(&mut [0]).unwrap();
    let opened = Store::open(&path);
    stopper.write_all(b"!").unwrap();
    let mut store = Some(opened.unwrap());

    let child = fork(|| {
        let store = store.take().unwrap();
        let refusals = [store.put("child", "2").map(drop), store.close()];
        refusals.iter().all(|result| result.as_ref().is_err_and(|error| error.to_string().contains("forked")))
    });
    assert_eq!(exit_code(child), Some(0));
    assert_eq!(Store::open(&path).unwrap_err().kind(), ErrorKind::Locked);
    let store = store.unwrap();
    store.put("first", "2").unwrap();
    let child = fork(|| serves_a_future(&Store::open(root.path().join("own")).unwrap()));
    assert_eq!(exit_code(child), Some(0), "a child has its own thread pool");
    store.put("second", vec![3; 20_000]).unwrap();
    store.close().unwrap();
    assert_eq!(verify(&path, &Options::new(), &mut |_| ()).unwrap().damage, []);
    assert_eq!(Store::open(&path).unwrap().len(), 2);

    let reader = Store::open_read_only(&path).unwrap();
    assert_eq!(exit_code(fork(|| reader.get("first").is_ok())), Some(0), "a child reads an unchanged store");

    assert_forked_workers_draw_different_ids_of_turns();
}

/// Forked workers drew the same ids. So the next leader of a shared store gave new turns the ids of running ones.
fn assert_forked_workers_draw_different_ids_of_turns() {
    let (mut ids, mut sender) = pipe().unwrap();
    let [first, second] = [(); 2].map(|()| {
        let child = fork(|| {
            let turn = Queue::default().turn(&Claim::exclusive([""])).unwrap();
            sender.write_all(&turn.id().to_le_bytes()).is_ok()
        });
        assert_eq!(exit_code(child), Some(0));
        let mut id = [0; 8];
        ids.read_exact(&mut id).unwrap();
        id
    });
    assert_ne!(first, second);
}
