//! A shipped log: lines arrive, a watch forwards them, and forwarded lines are deleted.

use std::time::Duration;

use pentad_engine::{Batch, Sequence, WatchEvent, WatchFilter};

use super::runner;

const LINES: u64 = 100;
const BATCHES: u64 = 400;
/// The number of batches between two progress reports of the shipper.
const BATCHES_A_REPORT: u64 = 10;

fn key(line: u64) -> String {
    format!("log:{line:012}")
}

#[test]
fn f26_a_shipped_log_takes_no_more_space_than_its_backlog() {
    runner::run("shipped log", |store, _, round| {
        let from: u64 =
            store.get("shipped").unwrap().map_or(0, |at| std::str::from_utf8(&at).unwrap().parse().unwrap());
        let mut watch = store.watch(WatchFilter::prefix("log:"), Sequence(from + 1)).unwrap();
        let mut arrived = round * BATCHES * LINES;
        for number in round * BATCHES..(round + 1) * BATCHES {
            let mut batch = Batch::new();
            for line in number * LINES..(number + 1) * LINES {
                batch.put(key(line), format!("line {line}: the request was answered"));
            }
            store.commit(batch).unwrap();
            let sequence = loop {
                match watch.next_timeout(Duration::from_secs(60)).unwrap() {
                    Some(WatchEvent::Commit(commit)) if commit.changes[0].value.is_some() => {
                        for change in &commit.changes {
                            assert_eq!(change.key, key(arrived), "each line comes once and in order");
                            arrived += 1;
                        }
                        break commit.sequence;
                    }
                    // The shipper's own deletes.
                    Some(_) => (),
                    None => panic!("no line came for a minute"),
                }
            };
            if number % BATCHES_A_REPORT == BATCHES_A_REPORT - 1 {
                let mut batch = Batch::new();
                batch.put("shipped", sequence.0.to_string()).delete_range(key(0)..key(arrived));
                assert_eq!(store.commit(batch).unwrap().deleted, BATCHES_A_REPORT * LINES);
                store.prune(sequence).unwrap();
                assert_eq!(store.prefix("log:").count(), 0);
            }
        }
    });
}
