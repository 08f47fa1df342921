//! The work of a round in every place.
//!
//! Invariant: each round leaves as much live data as it found, mostly under new keys.

use std::io::{self, Write as _};
use std::time::Duration;

use pentad_any::keyspace::{Event, WatchFilter};
use pentad_any::{Batch, Database, Expiry, Watch};
use pentad_testkit::{PATIENCE, Random, until};

use crate::app::App;
use crate::contended::{bank, job_queue, sign_ups};
use crate::measures::{CYCLE, Measures};

/// The size of segments, of the retention and of caches. The warm-up fills them.
pub(crate) const WINDOW_BYTES: u64 = 128 << 10;
/// A client sends this value in two pieces.
const STREAM_BYTES: usize = 1_100 << 10;
const APPLICATIONS: [fn(&App); CYCLE as usize] = [stream, bank, job_queue, sign_ups];

/// Writes the rows that never change.
pub(crate) fn load(store: &Database) {
    for shelf in 0..16 {
        let (mut batch, mut random) = (Batch::new(), Random::new(shelf));
        (0..16).for_each(|row| _ = batch.put(format!("article:{shelf}:{row}"), random.bytes(4_000)));
        store.commit(batch).unwrap();
    }
}

pub(crate) fn watch_news(store: &Database) -> Watch {
    store.watch(WatchFilter::key("news"), None).unwrap()
}

/// While it has a watch, the engine keeps 16,384 expiries and 16 MiB of its log, whatever its options say.
/// Fills both, and returns a current watch.
pub(crate) fn fill_watch_buffers(store: &Database) -> Watch {
    let _overtaken = watch_news(store);
    let mut batch = Batch::new();
    (0..16_384)
        .for_each(|key| _ = batch.put_expiring(format!("login:{key:016x}"), "", Duration::from_millis(100)));
    store.commit(batch).unwrap();
    until("the logins expire", || !store.contains_key(format!("login:{:016x}", 0)).unwrap());
    (0..16).for_each(|_| replace_catalogue(store));
    watch_news(store)
}

/// Writes so much that the warm-up replaces the whole retained log.
pub(crate) fn replace_catalogue(store: &Database) {
    store.put("catalogue", vec![7; 1_500_000]).unwrap();
}

/// Runs one application in a namespace, and drops the namespace.
pub(crate) fn run_application(store: &Database, round: u32) {
    let name = format!("tenant-{round:06}");
    // A stalled machine lets turns run out, and the transaction suite tests for starvation.
    let app = App { runs_max: u64::MAX, ..App::new(store.open_namespace(&name).unwrap().traits(), None) };
    APPLICATIONS[(round % CYCLE) as usize](&app);
    assert!(store.drop_namespace(&name).unwrap());
}

fn stream(App { store, .. }: &App) {
    let (mut writer, mut batch) = (store.stream().unwrap(), Batch::new());
    writer.write_all(&Random::new(0).bytes(STREAM_BYTES)).unwrap();
    batch.put_content("film", writer.finish().unwrap(), Expiry::Never);
    store.commit(batch).unwrap();
    let mut reader = store.reader("film").unwrap().unwrap();
    assert_eq!(io::copy(&mut reader, &mut io::sink()).unwrap(), STREAM_BYTES as u64);
    store.delete("film").unwrap();
}

/// Waits until the earlier logins have expired, and adds new ones.
pub(crate) fn log_in(store: &Database, round: u32, lifetime: Duration) {
    until("the logins expire", || store.count("login:".."login;").unwrap() == 0);
    let (mut batch, mut random) = (Batch::new(), Random::new(round.into()));
    for _ in 0..100 {
        batch.put_expiring(format!("login:{:016x}", random.bits()), random.bytes(500), lifetime);
    }
    store.commit(batch).unwrap();
}

/// Measures single calls. `news` is a watch from [`watch_news`].
pub(crate) fn measure_calls(store: &Database, news: &mut Watch, measures: &mut Measures) {
    measures.call("a put", |_| _ = store.put("visitor", "ada").unwrap());
    measures.call("a get", |_| assert!(store.get("visitor").unwrap().is_some()));
    measures.call("a transaction", |_| {
        let copied = store.transact(|copy| {
            let (_, name) = copy.prefix("visitor").next().unwrap()?;
            copy.put("greeted", name);
            Ok(())
        });
        copied.unwrap();
    });
    measures.call("a watch", |_| {
        let mut new = watch_news(store);
        let sequence = store.put("news", "none").unwrap().sequence;
        for watch in [&mut new, &mut *news] {
            let event = watch.next_timeout(PATIENCE).unwrap().unwrap();
            std::assert_matches!(&event, Event::Commit(it) if Some(it.sequence) == sequence);
        }
    });
}
