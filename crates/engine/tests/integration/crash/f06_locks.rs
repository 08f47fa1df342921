//! F06: one writer or any number of readers, across handles and processes. A lock ends with its holder,
//! however the holder ends.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Barrier, Mutex};
use std::time::Duration;

use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_engine::env::{Clock, Environment};
use pentad_engine::{Durability, ErrorKind, Options, Store, verify};

use crate::harness::request::Request;
use crate::harness::world::{Cut, STORE, World};

fn locked(world: &World, disk: &SimDisk) -> bool {
    match world.options_on(disk).create(false).open(STORE) {
        Ok(_) => false,
        Err(error) => {
            assert_eq!(error.kind(), ErrorKind::Locked, "{error}");
            assert!(error.to_string().contains("store"), "the message names the directory: {error}");
            true
        }
    }
}

#[test]
fn f06_second_writer_is_refused_until_the_first_closes() {
    let mut world = World::opened(1);
    let before = world.disk.image();
    assert!(locked(&world, &world.disk));
    assert_eq!(world.disk.image(), before, "the refused open changed a file");
    world.commit(&Request::put(Durability::Disk, "a", b"still the first")).unwrap();
    world.close().unwrap();
    assert!(!locked(&world, &world.disk));
}

/// Under the rules of Windows, the close takes the lock once more to truncate its segments.
#[test]
fn f06_the_lock_is_free_after_either_of_two_concurrent_closes() {
    let world = World::new(1);
    world.disk.set_windows(true);
    let open = || world.options_on(&world.disk).open(STORE).unwrap();
    let (mut store, start) = (open(), Barrier::new(2));
    for _ in 0..1000 {
        let close = || {
            start.wait();
            store.close().unwrap();
        };
        store = std::thread::scope(|scope| {
            scope.spawn(close);
            close();
            open()
        });
    }
}

#[test]
fn f06_readers_share_and_exclude_writers() {
    let mut world = World::opened(1);
    world.commit(&Request::put(Durability::Disk, "a", b"v")).unwrap();
    let error = world.options_on(&world.disk).open_read_only(STORE).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Locked, "a reader beside a writer: {error}");
    world.close().unwrap();
    let open = || world.options_on(&world.disk).open_read_only(STORE).unwrap();
    let (first, second) = (open(), open());
    assert!(locked(&world, &world.disk));
    for reader in [&first, &second] {
        assert_eq!(reader.get("a").unwrap().as_deref(), Some(&b"v"[..]));
        assert_eq!(reader.put("a", "w").unwrap_err().kind(), ErrorKind::ReadOnly);
    }
    drop(first);
    assert!(locked(&world, &world.disk));
    drop(second);
    assert!(!locked(&world, &world.disk));
}

#[test]
fn f06_lock_goes_with_the_last_clone_of_a_handle_that_was_not_closed() {
    let mut world = World::opened(1);
    let clone = world.store().clone();
    world.abandon();
    assert!(locked(&world, &world.disk), "a clone still holds the store");
    drop(clone);
    assert!(!locked(&world, &world.disk));
}

#[test]
fn f06_lock_is_stale_after_a_crash_and_a_kill() {
    for cut in [Cut::Power, Cut::Kill] {
        let mut world = World::opened(1);
        world.commit(&Request::put(Durability::Disk, "a", b"v")).unwrap();
        world.cut(cut);
        world.open().unwrap();
        assert_eq!(world.past.sequence(), 1);
    }
}

/// A clock that makes the owner of a store close it when somebody sleeps for the `closes_at`th time.
#[derive(Debug)]
struct ClosingClock {
    clock: SimClock,
    owner: Mutex<Option<Store>>,
    closes_at: usize,
    sleeps: AtomicUsize,
}

impl Clock for ClosingClock {
    fn wall_ns(&self) -> u64 {
        self.clock.wall_ns()
    }

    fn monotonic_ns(&self) -> u64 {
        self.clock.monotonic_ns()
    }

    fn sleep(&self, time: Duration) {
        self.clock.sleep(time);
        if self.sleeps.fetch_add(1, Ordering::SeqCst) + 1 == self.closes_at {
            let owner = self.owner.lock().unwrap().take().expect("closed once");
            // The owner sets a feature flag that was missing from the identity when the wait began.
            owner.namespace("late").unwrap();
            owner.close().unwrap();
        }
    }
}

fn waiting_for(world: &World, owner: Store, closes_at: usize) -> (Options, Arc<ClosingClock>) {
    let (clock, sleeps) = (world.clock.clone(), AtomicUsize::new(0));
    let clock = Arc::new(ClosingClock { clock, owner: Mutex::new(Some(owner)), closes_at, sleeps });
    let mut options = world.options_on(&world.disk).create(false);
    let environment = world.environment_on(&world.disk);
    options = options.environment(Environment { clock: Arc::clone(&clock) as Arc<dyn Clock>, ..environment });
    (options.lock_timeout(Duration::from_secs(1)), clock)
}

/// Of 40 commands that wrote at the same time, 36 were once refused.
#[test]
fn f06_open_waits_for_the_lock_holder_and_sees_its_commits() {
    let world = World::new(1);
    let open = || world.options_on(&world.disk).create(true).open(STORE).unwrap();
    open().put("a", "1").unwrap();
    let (options, clock) = waiting_for(&world, open(), 7);
    let store = options.open(STORE).unwrap();
    assert_eq!(clock.sleeps.load(Ordering::SeqCst), 7);
    assert_eq!(store.get("a").unwrap().as_deref(), Some(&b"1"[..]));
    // Announcements of this store must not undo the other one's.
    store.namespace("late").unwrap().put("in", "it").unwrap();
    store.close().unwrap();
    let store = open();
    assert_eq!(store.namespace("late").unwrap().get("in").unwrap().as_deref(), Some(&b"it"[..]));
    drop(store);
    let (options, clock) = waiting_for(&world, open(), 2);
    assert!(verify(Path::new(STORE), &options, &mut |_| ()).unwrap().damage.is_empty());
    assert_eq!(clock.sleeps.load(Ordering::SeqCst), 2);
}

#[test]
fn f06_open_that_waited_in_vain_says_for_how_long_and_has_changed_nothing() {
    let world = World::new(1);
    let owner = world.options_on(&world.disk).create(true).open(STORE).unwrap();
    let before = world.disk.image();
    let (options, clock) = waiting_for(&world, owner, usize::MAX);
    let error = options.open(STORE).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Locked, "{error}");
    assert!(error.to_string().contains("waited 1s"), "{error}");
    let sleeps = clock.sleeps.load(Ordering::SeqCst);
    assert!((10..1000).contains(&sleeps), "it looked {sleeps} times in a second");
    assert_eq!(world.disk.image(), before, "the refused open changed a file");
}

const CHILD_DIR: &str = "PENTAD_F06_CHILD_DIR";

/// Not a test by itself, but the process that [`f06_second_process_is_refused_until_the_first_is_killed`]
/// starts and kills. Does nothing without its variable.
#[test]
fn child_process_that_holds_a_store() {
    let Some(dir) = std::env::var_os(CHILD_DIR).map(PathBuf::from) else { return };
    let store = Store::open(&dir).unwrap();
    store.put("from", "child").unwrap();
    println!("\nready");
    // The parent kills this process. If the parent dies, its end of the pipe closes.
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).unwrap();
}

fn child(dir: &Path) -> Child {
    pentad_testkit::this_program()
        .args(["--exact", "crash::f06_locks::child_process_that_holds_a_store", "--nocapture"])
        .env(CHILD_DIR, dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn f06_second_process_is_refused_until_the_first_is_killed() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("store");
    let mut child = child(&dir);
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.map_while(Result::ok).any(|line| line == "ready"), "the child opened the store");
    let error = Store::open(&dir).expect_err("another process has the store");
    assert_eq!(error.kind(), ErrorKind::Locked, "{error}");
    child.kill().unwrap();
    child.wait().unwrap();
    let store = Store::open(&dir).unwrap();
    assert_eq!(store.get("from").unwrap().as_deref(), Some(&b"child"[..]));
}

/// Backups to NFS once failed, because NFS grants an exclusive lock only on a file that is open for writing.
#[test]
#[cfg(target_os = "linux")]
#[expect(clippy::disallowed_methods, reason = "the test looks at its own descriptors")]
fn f06_an_exclusive_lock_has_its_file_open_for_writing() {
    use pentad_engine::env::{Disk, LockMode, RealDisk};

    let file = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    let path = file.canonicalize().unwrap();
    for mode in [LockMode::Shared, LockMode::Exclusive] {
        let _lock = RealDisk.lock(&path, mode).unwrap().unwrap();
        let mut links = std::fs::read_dir("/proc/self/fd").unwrap().map(|entry| entry.unwrap().path());
        let link = links.find(|link| link.read_link().is_ok_and(|target| target == path)).unwrap();
        assert_eq!(link.symlink_metadata().unwrap().permissions().readonly(), mode == LockMode::Shared);
    }
}
