//! Other processes that use the store: beside the test, for a moment, or until they are killed.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;
use std::{env, fs, thread};

use pentad_any::{Retention, Store};
use pentad_testkit::{Process, Random, this_program};

use super::run::{Plan, Run};
use crate::setup::BOUND_BYTES;
use crate::site::Place;

/// More runs than a store may have files.
const SHORT_RUNS: u64 = 130;
const FILES_MAX: usize = 120;

/// The work of one short run. Its value is long if the size of the files has a bound.
fn job(plan: &Plan, store: &Store) {
    let length = if plan.setup.has("size_bound") { 150_000 } else { 10 };
    store.put("job", Random::new(1).bytes(length)).unwrap();
    store.increment("jobs", 1).unwrap();
    store.sync().unwrap();
}

#[test]
#[ignore = "a child process of the test of combinations"]
fn job_until_killed() {
    let plan = Plan::draw(super::number("PENTAD_SEED").unwrap());
    let place = if plan.has_directory() { Place::Directory } else { plan.place };
    let store = plan.setup.options(place).open(env::var("PENTAD_JOB_STORE").unwrap()).unwrap();
    job(&plan, &store);
    println!("acknowledged");
    if env::var_os("PENTAD_JOB_COMPACTS").is_some() {
        store.prune(u64::MAX).unwrap();
        store.compact().unwrap();
    }
    // This ends with the parent.
    std::io::stdin().read_line(&mut String::new()).unwrap();
}

impl Run {
    /// Returns once the process has done its job.
    fn start_job(&self, compacts: bool) -> Process {
        let mut command = this_program();
        command.args(["combinations::processes::job_until_killed", "--exact", "--ignored", "--nocapture"]);
        let address = if self.plan.has_directory() { self.site.path() } else { self.site.address().into() };
        command.env("PENTAD_JOB_STORE", address).stdin(Stdio::piped()).stdout(Stdio::piped());
        if compacts {
            command.env("PENTAD_JOB_COMPACTS", "1");
        }
        let mut process = Process::spawn(&mut command).unwrap();
        let mut lines = BufReader::new(process.stdout.as_mut().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().ends_with("acknowledged")), "the job has failed");
        job(&self.plan, &self.model());
        process
    }

    pub(super) fn kill(&mut self) {
        let compacts = self.random.percent(50);
        self.kill_job(compacts);
    }

    /// Kills a node, or else a process that writes. With `compacts`, that process also prunes and compacts.
    pub(super) fn kill_job(&mut self, compacts: bool) {
        if self.plan.is_embedded_node() || self.plan.has_three_nodes() {
            return self.site.crash(self.random.index(3));
        }
        self.while_stopped(|run| {
            let mut process = run.start_job(compacts);
            thread::sleep(Duration::from_millis(run.random.pick(&[0, 5, 20, 80, 300])));
            assert_eq!(process.try_wait().unwrap(), None, "the job has failed");
            drop(process);
            run.release_bucket();
        });
        self.note_large_write();
        if compacts {
            self.end_promises_of_undo();
        }
    }

    /// Spares the next open of a bucket its wait for a killed writer.
    fn release_bucket(&self) {
        let is_bucket = !self.plan.has_directory() && !self.plan.place.is_cluster();
        let mut setup = self.plan.setup.clone();
        if is_bucket && setup.names.insert("take_over") {
            setup.options(self.plan.place).open(self.site.address()).unwrap().close().unwrap();
        }
    }

    pub(super) fn second_process(&mut self) {
        self.store().sync().unwrap();
        let count = self.command(&["scan", "--count"]).output;
        assert_eq!(count.trim(), self.model().count::<&[u8]>(..).unwrap().to_string());
        let visits = self.with_other_writer(|run| run.command(&["incr", "visits"])).output;
        assert_eq!(visits.trim(), self.model().increment("visits", 1).unwrap().to_string());
        if self.plan.setup.has("shared") {
            // The other process leads, and this one takes over.
            let leader = self.while_stopped(|run| run.start_job(false));
            self.program.advance(&self.store(), 20);
            self.overwrite();
            self.check();
            drop(leader);
        }
    }

    /// Jobs that never close the store, or workers that open and close it all the time.
    pub(super) fn short_runs(&mut self) {
        // A store keeps more files for an undo.
        let is_pruned = self.random.percent(70);
        if is_pruned {
            self.prune();
        }
        self.while_stopped(|run| {
            let count = if is_pruned { SHORT_RUNS } else { SHORT_RUNS / 2 + 5 };
            if run.random.percent(50) {
                (0..count).for_each(|_| drop(run.start_job(false)));
            } else {
                run.open_and_close(count);
            }
            if is_pruned {
                run.check_files();
            }
        });
        self.note_large_write();
    }

    fn open_and_close(&self, count: u64) {
        let workers = if self.plan.setup.has("shared") { 4 } else { 1 };
        let plan = &self.plan;
        let path = self.site.path();
        let model = self.model();
        let work = || {
            for _ in 0..count / workers {
                let store = plan.setup.options(Place::Directory).open(&path).unwrap();
                job(plan, &store);
                store.close().unwrap();
                job(plan, &model);
            }
        };
        thread::scope(|scope| {
            for _ in 0..workers {
                scope.spawn(work);
            }
        });
    }

    fn check_files(&self) {
        let setup = &self.plan.setup;
        let keeps_all =
            matches!(setup.retention(), Some(Retention::All | Retention::Age(_) | Retention::Bytes(_)));
        if keeps_all
            || setup.has("auto_compact")
            || (setup.has("default_retention") && setup.has("size_bound"))
        {
            return;
        }
        let mut files = Vec::from_iter(fs::read_dir(self.site.path()).unwrap().map(Result::unwrap));
        files.retain(|file| file.file_name() != "reserve");
        assert!(files.len() <= FILES_MAX, "short runs have left too many files: {}", files.len());
        if setup.has("size_bound") {
            let bytes: u64 = files.iter().map(|file| file.metadata().unwrap().len()).sum();
            assert!(bytes <= 3 * BOUND_BYTES, "short runs have left too many bytes: {bytes}");
        }
    }
}
