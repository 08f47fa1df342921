//! Kills real readers and writers at random, under load and compaction, and checks their history.
//!
//! Each commit increments its writer's counter and a total. So every state shows whether it has whole commits,
//! and the totals in the acknowledgements give their order. `PENTAD_KILLS` sets the number of kills.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use pentad_engine::{
    Backups, Batch, Durability, ErrorKind, Expect, Snapshot, Store, WatchEvent, WatchFilter,
};
use pentad_testkit::{Random, until};
use rustix::process::{Pid, Signal, kill_process};

use super::fixture::{rows, small, stream};

fn number(value: Option<impl AsRef<[u8]>>) -> i64 {
    value.map_or(0, |value| std::str::from_utf8(value.as_ref()).unwrap().parse().unwrap())
}

/// The total of a state, after a check that it has only whole commits.
fn total_of(snapshot: &Snapshot) -> i64 {
    let sum = |prefix| snapshot.prefix(prefix).map(|row| number(Some(row.unwrap().1))).sum::<i64>();
    let total = number(snapshot.get("total").unwrap());
    assert_eq!((sum("own/"), sum("account/")), (total, 0));
    total
}

/// A total that was acknowledged before this call. The length of a file changes atomically.
fn acknowledged(dir: &Path) -> i64 {
    fs::metadata(dir.join("acknowledged")).unwrap().len().cast_signed()
}

fn write(dir: &Path, store: &Store, id: u64, mut history: File) {
    let (own, mut random) = (format!("own/{id}"), Random::new(id));
    let newest = File::options().write(true).open(dir.join("acknowledged")).unwrap();
    for count in 1..100_000_i64 {
        let (before, mut refused, mut batch) = (acknowledged(dir), Batch::new(), Batch::new());
        // This condition would hold if a repeat checked it after the second batch.
        refused.ensure(&own, Expect::Value(count.to_string().into())).delete("total");
        let key = format!("data/{}", random.index(50));
        match random.index(100) {
            0 => batch.put(key, stream(store, &[1; 70_000])),
            1 => batch.delete_prefix("data/1"),
            2..40 => batch.put(key, &[2; 1_000]).durability(Durability::Disk),
            _ => batch.put(key, &[3; 1_000]),
        };
        batch.increment(&own, 1).increment("total", 1);
        let [refused, done] = store.commit_all(vec![refused, batch]).unwrap().try_into().unwrap();
        assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConditionFailed);
        let total = done.unwrap().counter.unwrap();
        history.write_all(&total.to_le_bytes()).unwrap();
        newest.set_len(total.cast_unsigned()).unwrap();
        assert!(total > before, "an acknowledged commit was lost");
        assert_eq!(number(store.get(&own).unwrap()), count, "each commit is there once");
        match random.index(200) {
            0 => drop(store.compact().unwrap()),
            1..30 => store
                .transact(|transfer| {
                    for amount in [5, -5] {
                        let account = format!("account/{}", random.index(4));
                        let balance = number(transfer.get(&account)?);
                        transfer.put(account, (balance + amount).to_string());
                    }
                    Ok(())
                })
                .unwrap(),
            _ => {}
        }
    }
}

fn read(dir: &Path, store: &Store, id: u64, mut history: File) {
    let (mut random, mut last, mut watched) = (Random::new(id), 0, None);
    let mut watch = store.watch(WatchFilter::prefix("total"), None).unwrap();
    let hold = |snapshot: Snapshot| (rows(snapshot.iter()), snapshot);
    let mut held = hold(store.snapshot().unwrap());
    for _ in 0..100_000 {
        let before = acknowledged(dir).max(last);
        last = total_of(&store.snapshot().unwrap());
        assert!(last >= before, "a read found {last} after {before}");
        assert_eq!(rows(held.1.iter()), held.0, "a snapshot has changed");
        for event in std::iter::from_fn(|| watch.try_next().transpose()).take(1_000).collect::<Vec<_>>() {
            match event {
                Ok(WatchEvent::Commit(commit)) => {
                    let total = number(commit.changes[0].value.as_ref());
                    assert!(watched.replace(total).is_none_or(|last| total == last + 1), "a watch has a gap");
                }
                other => {
                    assert_eq!(other.unwrap_err().kind(), ErrorKind::NotRetained);
                    (_, watched) = (watch.skip_lost(), None);
                }
            }
        }
        match random.index(100) {
            0 => {
                let copy = tempfile::tempdir_in(dir).unwrap();
                let [backups, restored] = ["backups", "restored"].map(|name| copy.path().join(name));
                store.backup(&backups, &mut |_| ()).unwrap();
                Backups::open(&backups).unwrap().restore(None, &restored, &mut |_| ()).unwrap();
                assert!(total_of(&Store::open(&restored).unwrap().snapshot().unwrap()) >= before);
            }
            1 => assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []),
            2 => held = hold(store.snapshot().unwrap()),
            _ => std::thread::sleep(Duration::from_millis(2)),
        }
        history.write_all(&last.to_le_bytes()).unwrap();
    }
}

#[test]
#[ignore = "the child process of the tests below"]
fn child() {
    let variable = |name| std::env::var(name).unwrap();
    let (dir, id) = (PathBuf::from(variable("PENTAD_DIR")), variable("PENTAD_ID"));
    let (history, id, path) = (File::create(dir.join(&id)).unwrap(), id.parse().unwrap(), dir.join("store"));
    match &*variable("PENTAD_ROLE") {
        "reader" => read(&dir, &small().follow(true).open_read_only(path).unwrap(), id, history),
        role => write(&dir, &small().shared(role == "member").open(path).unwrap(), id, history),
    }
}

pub(super) struct Running {
    pub(super) child: Child,
    pub(super) history: PathBuf,
}

impl Running {
    pub(super) fn progress(&mut self) -> u64 {
        assert_eq!(self.child.try_wait().unwrap(), None, "a process has failed");
        fs::metadata(&self.history).map_or(0, |file| file.len())
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let status = self.child.kill().and_then(|()| self.child.wait()).unwrap();
        assert!(std::thread::panicking() || status.signal() == Some(9), "{status}");
    }
}

fn wait_for_progress(processes: &mut [Running]) {
    let before: Vec<u64> = processes.iter_mut().map(Running::progress).collect();
    for (process, before) in processes.iter_mut().zip(before) {
        // The first further step may have begun before the fault.
        until("a process goes on", || process.progress() > before + 8);
    }
}

/// The last role must be a reader.
fn run(roles: &[&'static str]) {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut random, mut started) = (dir.path(), Random::new(std::process::id().into()), Vec::new());
    drop((small().open(dir.join("store")).unwrap(), File::create(dir.join("acknowledged")).unwrap()));
    let mut start = |role: &'static str| {
        let id = started.len().to_string();
        started.push(role);
        let mut command = pentad_testkit::this_program();
        command
            .args(["--exact", "processes::kills::child", "--ignored", "--nocapture"])
            .stdout(Stdio::null());
        command.env("PENTAD_DIR", dir).env("PENTAD_ID", &id).env("PENTAD_ROLE", role);
        Running { child: command.spawn().unwrap(), history: dir.join(id) }
    };
    let mut processes: Vec<Running> = roles.iter().map(|role| start(role)).collect();
    let mut slowest = Duration::ZERO;
    for _ in 0..std::env::var("PENTAD_KILLS").map_or(60, |kills| kills.parse().unwrap()) {
        let longest = [3, 30, 200][random.index(3)];
        std::thread::sleep(Duration::from_millis(random.index(longest) as u64));
        let victim = random.index(roles.len());
        drop(processes.remove(victim));
        processes.insert(victim, start(roles[victim]));
        if random.index(3) == 0 {
            let ((reader, others), begun) = (processes.split_last_mut().unwrap(), Instant::now());
            // A reader that has opened the store may stall at any point.
            until("the reader has opened", || reader.progress() > 0);
            reader.signal(Signal::STOP);
            wait_for_progress(others);
            reader.signal(Signal::CONT);
            slowest = slowest.max(begun.elapsed());
        }
    }
    wait_for_progress(&mut processes);
    drop(processes);

    let store = small().open(dir.join("store")).unwrap();
    assert!(!dir.join("store/socket").exists(), "the socket of a killed leader stays");
    let mut totals = BTreeSet::new();
    let total = total_of(&store.snapshot().unwrap());
    for (id, role) in started.into_iter().enumerate() {
        let history = fs::read(dir.join(id.to_string())).unwrap_or_default();
        let history: Vec<i64> = history.as_chunks().0.iter().copied().map(i64::from_le_bytes).collect();
        assert!(history.iter().all(|seen| *seen <= total), "process {id} saw a commit that is gone");
        if role != "reader" {
            let found = usize::try_from(number(store.get(format!("own/{id}")).unwrap())).unwrap();
            assert!((history.len()..=history.len() + 1).contains(&found), "process {id}");
            assert!(history.into_iter().all(|total| totals.insert(total)), "two commits got one total");
        }
    }
    assert_eq!(store.verify(&mut |_| ()).unwrap().damage, []);
    println!("{total} commits; all processes went on within {slowest:?}");
}

#[test]
fn f29_members_and_readers_are_killed_at_random() {
    run(&["member", "member", "member", "reader", "reader"]);
}

#[test]
fn f29_the_only_writer_and_its_readers_are_killed_at_random() {
    run(&["writer", "reader", "reader"]);
}
