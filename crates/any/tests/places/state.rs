//! The entries that every store of the suite begins with, and what happens to it before the rules run.

use std::io::Write as _;
use std::time::Duration;

use pentad_any::{Batch, Database, Expiry, key_hash};
use pentad_testkit::until;

use crate::site::Site;

/// The keys of the rules begin with this, so that a limited token can run them too.
pub(crate) const PREFIX: &str = "t/";
/// The live keys of the main keyspace. Each has its name in capitals as its value, except `long`.
pub(crate) const KEYS: [&str; 7] = ["t/a", "t/b/1", "t/b/2", "t/b/3", "t/c", "t/lease", "t/long"];
/// The deadline of `lease`, in the year 2096.
pub(crate) const DEADLINE: u64 = 4_000_000_000_000_000_000;
/// Keys that are absent in every state. In one of them, they have expired.
pub(crate) const ABSENT: [&str; 3] = ["", "t/b/25", "t/z"];

/// The value of `long`, which is longer than a piece.
pub(crate) fn long_value() -> Vec<u8> {
    (0..=250).collect::<Vec<u8>>().repeat(9_000)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    New,
    Restarted,
    /// The batch log is empty.
    Pruned,
    /// The keys of the newest commit have expired.
    Expired,
    NewLeader,
}

/// A store in a state.
pub(crate) struct Case {
    pub(crate) database: Database,
    /// The prefix to which the token of `database` is limited; empty without one.
    pub(crate) prefix: &'static str,
    /// A handle with all rights.
    pub(crate) owner: Database,
    pub(crate) state: State,
    /// The commit that wrote most of [`KEYS`].
    pub(crate) written: u64,
    /// The newest commit when the state began.
    pub(crate) newest: u64,
    /// The end of the log after the entry without a key.
    pub(crate) tail: u64,
}

impl State {
    pub(crate) const OF_ONE_COPY: [Self; 4] = [Self::New, Self::Restarted, Self::Pruned, Self::Expired];

    pub(crate) fn enter(self, site: &mut Site) -> Case {
        let (written, tail) = fill(&site.database());
        let mut newest = written + 1;
        match self {
            Self::New => {}
            Self::Restarted => site.restart(),
            Self::Pruned => assert!(site.database().prune(u64::MAX).unwrap() >= 2),
            Self::Expired => {
                let mut batch = Batch::new();
                ABSENT.iter().for_each(|key| _ = batch.put_expiring(key, "brief", Duration::from_millis(50)));
                newest = site.database().commit(batch).unwrap().sequence.unwrap();
                until("the keys expire", || site.database().get("t/z").unwrap().is_none());
            }
            Self::NewLeader => site.lose_leader(),
        }
        Case {
            database: site.database(),
            prefix: "",
            owner: site.database(),
            state: self,
            written,
            newest,
            tail,
        }
    }
}

fn fill(store: &Database) -> (u64, u64) {
    store.open_namespace("other").unwrap();
    let mut stream = store.stream().unwrap();
    stream.write_all(&long_value()).unwrap();
    let mut batch = Batch::new();
    KEYS[..5].iter().for_each(|key| _ = batch.put(key, key[PREFIX.len()..].to_uppercase()));
    batch.put_expiring("t/lease", "LEASE", Expiry::At(DEADLINE));
    batch.put_content("t/long", stream.finish().unwrap(), Expiry::Never);
    batch.in_namespace("other").put("t/a", "of the other");
    let written = store.commit(batch).unwrap().sequence.unwrap();

    let mut batch = Batch::new();
    batch.put_hashed(key_hash(b"hashed"), b"HASHED".to_vec()).tail = true;
    (written, store.commit(batch).unwrap().tail)
}
