//! Tests the claims with paused time, so that each wait is exact and takes no time.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use pentad_keyspace::{Holder, ServerLease as _};
use tokio::time::{Instant, sleep, timeout};

use super::list::{CLAIMS_PER_CLEANUP, Claim, KEPT};
use super::{Claims, Hold, SERVER_LEASE, Standby, take};
use crate::error::{Error, ErrorKind, Result, is_fenced};
use crate::location::Location;
use crate::options::ObjectOptions;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

fn location_on(objects: impl object_store::ObjectStore) -> Location {
    Location::on(Arc::new(objects), "s", &ObjectOptions::new()).unwrap()
}

fn new_location() -> Location {
    location_on(InMemory::new())
}

async fn open(location: &Location) -> Result<Hold> {
    take(location, &ObjectOptions::new()).await
}

async fn open_as_server(location: &Location, after: u64) -> Result<Hold> {
    let standby = Some(Standby { after, id: 2, address: "b:2".to_owned() });
    take(location, &ObjectOptions { standby, ..ObjectOptions::new() }).await
}

/// Adds the claim of a writer that has died. A program has no `address`.
async fn leave_claim(location: &Location, address: &str) {
    let claim = Claim { holder: "dead".into(), address: address.to_owned(), ..Claim::default() };
    let mut claims = Claims::new(location);
    claims.refresh().await.unwrap();
    claims.add(claim).await.unwrap();
}

async fn count_claims(location: &Location) -> u64 {
    location.list().count().await as u64
}

async fn timed<T>(work: impl Future<Output = T>) -> (T, Duration) {
    let begun = Instant::now();
    (work.await, begun.elapsed())
}

#[tokio::test(start_paused = true)]
async fn f47_a_running_writer_refuses_a_second_one_and_a_closed_one_does_not() {
    let location = new_location();
    let first = open(&location).await.unwrap();
    sleep(HOUR).await;
    assert_eq!(count_claims(&location).await, 1, "an idle writer adds claims");
    let (second, took) = timed(open(&location)).await;
    assert_eq!(second.unwrap_err().kind(), ErrorKind::Locked);
    assert!(took < 2 * SECOND, "{took:?}");
    first.confirm().await.unwrap();

    first.release().await;
    let (second, took) = timed(open(&location)).await;
    assert_eq!((second.map(drop).map_err(|error| error.kind()), took), (Ok(()), Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn f47_exactly_one_of_many_rivals_follows_a_crash_within_30_seconds() {
    let location = new_location();
    leave_claim(&location, "").await;
    let (opened, took) = timed(join_all((0..500).map(|_| open(&location)))).await;
    let is_locked = |result: &&Result<Hold>| result.as_ref().is_err_and(|it| it.kind() == ErrorKind::Locked);
    assert_eq!(opened.iter().filter(|result| result.is_ok()).count(), 1);
    assert_eq!(opened.iter().filter(is_locked).count(), 499);
    assert!((20 * SECOND..22 * SECOND).contains(&took), "{took:?}");
    assert_eq!(count_claims(&location).await, 3, "the rivals share one question");
}

#[tokio::test(start_paused = true)]
async fn an_open_waits_for_its_lock_timeout() {
    let location = new_location();
    let first = open(&location).await.unwrap();
    let patient = ObjectOptions::new().lock_timeout(60 * SECOND);
    let (second, took) = timed(take(&location, &patient)).await;
    assert_eq!(second.unwrap_err().kind(), ErrorKind::Locked);
    assert!((60 * SECOND..61 * SECOND).contains(&took), "{took:?}");

    let close = async {
        sleep(40 * SECOND).await;
        first.release().await;
    };
    let ((second, took), ()) = tokio::join!(timed(take(&location, &patient)), close);
    second.unwrap();
    assert!((40 * SECOND..41 * SECOND).contains(&took), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn f47_a_takeover_does_not_wait_and_ends_the_hold_of_the_running_writer() {
    let location = new_location();
    let first = open(&location).await.unwrap();
    let (second, took) = timed(take(&location, &ObjectOptions::new().take_over(true))).await;
    assert_eq!(took, Duration::ZERO);
    assert!(is_fenced(&timeout(2 * SECOND, first.lost()).await.unwrap()));
    assert!(is_fenced(&first.confirm().await.unwrap_err()));

    first.release().await;
    assert_eq!(open(&location).await.unwrap_err().kind(), ErrorKind::Locked, "the loser left a vacancy");
    second.unwrap().confirm().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn f47_a_writer_that_is_cut_off_stops_reading_before_its_successor_opens() {
    let objects = InMemory::new();
    let link = Arc::new(ThrottledStore::new(objects.clone(), ThrottleConfig::default()));
    let first = open(&Location::on(link.clone(), "s", &ObjectOptions::new()).unwrap()).await.unwrap();
    link.config_mut(|config| config.wait_get_per_call = 60 * SECOND);
    sleep(SERVER_LEASE).await;
    assert!(!first.is_valid());
    assert_eq!(timed(first.confirm()).await.1, Duration::ZERO, "a short outage holds up reads");

    open(&location_on(objects)).await.unwrap();
    assert!(is_fenced(&first.confirm().await.unwrap_err()));
}

#[tokio::test(start_paused = true)]
async fn a_writer_reads_on_a_link_that_is_slower_than_its_lease() {
    let link = Arc::new(ThrottledStore::new(InMemory::new(), ThrottleConfig::default()));
    let hold = open(&Location::on(link.clone(), "s", &ObjectOptions::new()).unwrap()).await.unwrap();
    link.config_mut(|config| config.wait_get_per_call = 60 * SECOND);
    sleep(HOUR).await;
    timeout(HOUR, hold.confirm()).await.unwrap().unwrap();
}

/// The manual tells a program to open the store again after a failed write.
#[tokio::test(start_paused = true)]
async fn a_writer_that_has_failed_leaves_the_store_to_the_next_open() {
    let location = new_location();
    let failed = open(&location).await.unwrap();
    failed.note_fatal(&Error::new(ErrorKind::Unavailable, "no answer"));
    sleep(HOUR).await;
    failed.confirm().await.unwrap();
    let (next, took) = timed(open(&location)).await;
    next.unwrap();
    assert!(took < 2 * SECOND, "{took:?}");
    failed.confirm().await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_standby_waits_for_the_lease_of_a_server_and_asks_a_program() {
    let location = new_location();
    leave_claim(&location, "a:1").await;
    let (server, took) = timed(open_as_server(&location, 1)).await;
    let server = server.unwrap();
    assert!((SERVER_LEASE..4 * SECOND).contains(&took) && server.is_valid(), "{took:?}");
    let slower = open_as_server(&location, 1).await.unwrap_err();
    assert_eq!((slower.kind(), count_claims(&location).await), (ErrorKind::Locked, 2));
    assert!(open(&location).await.unwrap_err().to_string().contains("the server at b:2"));

    server.release().await;
    let program = open(&location).await.unwrap();
    let claim = Claims::new(&location).newest_or_create().await.unwrap();
    assert_eq!(claim.holder, Holder::Program);
    assert_eq!(open_as_server(&location, claim.number).await.unwrap_err().kind(), ErrorKind::Locked);
    program.confirm().await.unwrap();
}

/// These are a `NodeIdentity` with all its fields, and one with only the id of the cluster.
#[tokio::test(start_paused = true)]
async fn the_claims_of_0_1_3_keep_their_meaning_and_their_cluster() {
    let server = Holder::Server { id: 7, address: "a:1".to_owned() };
    let held = &b"\x0a\x02id\x18\x07\x22\x01s\x2a\x01i\x32\x03a:1"[..];
    for (contents, holder) in [(held, server), (b"\x0a\x02id", Holder::Nobody)] {
        let location = new_location();
        location.objects.put(&"s/claims/00000000000000000001".into(), contents.into()).await.unwrap();
        let mut claims = Claims::new(&location);
        assert_eq!(claims.newest_or_create().await.unwrap().holder, holder);
        open(&location).await.unwrap().release().await;
        assert_eq!(claims.newest_or_create().await.unwrap().cluster_id, "id");
    }
}

#[tokio::test(start_paused = true)]
async fn f44_claims_do_not_pile_up_and_a_late_reader_finds_the_newest() {
    let location = new_location();
    let mut late = Claims::new(&location);
    late.newest_or_create().await.unwrap();
    for _ in 0..500 {
        open(&location).await.unwrap().release().await;
        sleep(SECOND).await;
    }
    let kept: Vec<_> = location.list().try_collect().await.unwrap();
    assert!((KEPT..=KEPT + CLAIMS_PER_CLEANUP).contains(&(kept.len() as u64)), "{}", kept.len());
    assert_eq!(late.newest_or_create().await.unwrap().number, 1_001);
}
