//! A queue: jobs are added at one end and removed one by one at the other.

use pentad_engine::Store;
use pentad_engine::env::sim::steps;

use super::runner;

const WAITING: u64 = 1000;
const JOBS: u64 = 20_000;
/// The limit of index steps for each job. A range first asks for a page of rows, and steps over each removed
/// job at most once more.
const STEPS_A_JOB: u64 = 40;

fn key(job: u64) -> String {
    format!("job:{job:012}")
}

fn put(store: &Store, job: u64) {
    store.put(key(job), format!("what to do for number {job}, in a few words")).unwrap();
}

#[test]
fn f26_a_queue_takes_its_millionth_job_like_its_first() {
    runner::run("queue", |store, _, round| {
        let first = round * JOBS;
        if round == 0 {
            (0..WAITING).for_each(|job| put(store, job));
        }
        let mut steps = 0;
        for job in first..first + JOBS {
            put(store, job + WAITING);
            steps::take();
            let (next, _) = store.range::<&str>(..).next().unwrap().unwrap();
            steps += steps::take();
            assert_eq!(next, key(job));
            store.delete(next).unwrap();
        }
        assert!(steps <= JOBS * STEPS_A_JOB, "{steps} steps for {JOBS} jobs in round {round}");
        assert_eq!(store.len(), WAITING);
    });
}
