//! A session table: a new session each millisecond, which expires after four seconds.

use std::time::Duration;

use pentad_engine::{Batch, Expiry};

use super::runner;

const LIVES: Duration = Duration::from_secs(4);
const ALIVE: u64 = 4000;
const SESSIONS: u64 = 30_000;

fn key(session: u64) -> String {
    format!("session:{:016x}", (session + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15))
}

#[test]
fn f26_a_session_table_is_as_small_after_an_hour_as_after_a_minute() {
    runner::run("sessions", |store, clock, round| {
        let first = round * SESSIONS;
        for session in first..first + SESSIONS {
            let mut batch = Batch::new();
            batch.put_expiring(key(session), format!("user {session}"), Expiry::After(LIVES));
            store.commit(batch).unwrap();
            clock.move_on(Duration::from_millis(1));
        }
        let newest = first + SESSIONS - 1;
        assert!(store.contains_key(key(newest)).unwrap());
        assert!(!store.contains_key(key(newest - ALIVE)).unwrap());
    });
}
