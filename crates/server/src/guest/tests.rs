//! Tests that a token limits every read: in the keyspace of a guest, and in the views that a server holds for
//! a remote client.
//!
//! The tests give their guests tokens for the prefix `shop/`.

mod local;

use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};

use futures_util::TryStreamExt as _;
use pentad_keyspace::{
    At, Batch, Error, ErrorKind, KeyRange, Keyspace as _, Lookup, Result, Scan, Values, key_hash,
};
use pentad_protocol::Failure;
use pentad_protocol::security::{Grant, Scope, Token, TokenRecord};
use pentad_protocol::wire::view_request::Kind;
use pentad_protocol::wire::{
    Bounds, Nothing, ViewAges, ViewCall, ViewLookup, ViewLookups, ViewRequest, ViewScan, view_lookup::By,
};
use tokio::sync::Semaphore;

use super::{Guest, GuestKeyspace, HeldViews, ViewLimits};
use crate::access::{Access, Bearer, Rates, TokenStore};
use crate::standalone::owner_of;
use crate::telemetry::Reason;

/// A store of tokens with a single record; `None` after the revocation.
struct Tokens(Mutex<Option<TokenRecord>>);

impl Tokens {
    fn revoke(&self) {
        self.0.lock().unwrap().take();
    }
}

impl TokenStore for Tokens {
    fn find(&self, _: &str) -> Result<Option<TokenRecord>, Failure> {
        Ok(self.0.lock().unwrap().clone())
    }

    fn now_ns(&self) -> Result<u64, Failure> {
        Ok(0)
    }

    fn refused(&self, _: Reason, _: &str) {}
}

/// The value of `calls_per_second` for a token without a rate limit.
const NO_RATE_LIMIT: u32 = 0;

/// A new store and its owner. The store has `shop/a`, `secret`, and an entry without a key under the hash of
/// `shop/h`.
async fn start() -> (tempfile::TempDir, Guest) {
    let dir = tempfile::tempdir().unwrap();
    let owner = owner_of(&pentad_engine::Store::open(dir.path()).unwrap());
    let mut batch = Batch::new();
    batch.put("shop/a", "1").put("secret", "2").put_hashed(key_hash(b"shop/h"), vec![3]);
    owner.keyspace().commit(batch).await.unwrap();
    (dir, owner)
}

/// A guest whose token has `scope` for the prefix `shop/`, and the store of that token.
fn shop_guest(owner: &Guest, scope: Scope, calls_per_second: u32) -> (Guest, Arc<Tokens>) {
    let token = Token::draw().unwrap();
    let grant = Grant { scopes: vec![scope], prefix: "shop/".into(), ..Grant::default() };
    let tokens = Arc::new(Tokens(Mutex::new(Some(token.record(grant)))));
    let bearer = Bearer::new(&token, Arc::clone(&tokens) as _)
        .limited_by(&Rates::new(NonZeroU32::new(calls_per_second)));
    (owner.with_access(Access::Limited(bearer)), tokens)
}

#[track_caller]
fn assert_denied<T>(result: Result<T>) {
    assert_eq!(result.err().map(|error| error.kind()), Some(ErrorKind::PermissionDenied));
}

#[tokio::test]
async fn f24_every_read_of_a_view_is_checked_against_the_token() {
    let (_dir, owner) = start().await;
    let (guest, tokens) = shop_guest(&owner, Scope::Read, NO_RATE_LIMIT);
    let keyspace = GuestKeyspace::new(guest, None);
    let view = keyspace.view(At::NOW).await.unwrap();

    // Within its prefix, the token sees only `shop/a`, whose key and value have 7 bytes together.
    assert_eq!(view.get(Lookup::KeyOrHash(b"shop/a")).await.unwrap().unwrap(), "1");
    assert_eq!(view.get(Lookup::KeyOrHash(b"shop/h")).await.unwrap(), None, "it may be the entry of any key");
    assert_eq!(view.estimate(KeyRange::prefix("shop/")).await.unwrap().bytes, 7);
    assert_eq!(keyspace.status(Default::default()).await.unwrap().entries, 1);

    // A key outside of the prefix is refused, and so is every lookup by hash.
    for lookup in [Lookup::Key(b"secret"), Lookup::KeyOrHash(b"secret"), Lookup::Hash(key_hash(b"shop/a"))] {
        assert_denied(view.get(lookup).await);
        assert_denied(view.get_many(&[Lookup::Key(b"shop/a"), lookup]).await);
        assert_denied(view.info(lookup).await);
        assert_denied(view.entry(lookup).await);
        assert_denied(view.pieces(lookup).await);
        assert_denied(keyspace.get(lookup, Default::default()).await);
        assert_denied(keyspace.get_many(&[lookup], Default::default()).await);
        assert_denied(keyspace.info(lookup, Default::default()).await);
    }

    // Every read that reaches beyond the prefix is refused.
    assert_denied(view.scan(Scan::keys(KeyRange::ALL)).try_next().await);
    assert_denied(view.newest_first(Values::None, 1).try_next().await);
    assert_denied(view.count(KeyRange::prefix("s")).await);
    assert_denied(view.estimate(KeyRange::ALL).await);
    assert_denied(view.namespace(pentad_protocol::security::TOKENS).await);
    assert_denied(keyspace.scan(Scan::keys(KeyRange::ALL), Default::default()).await);
    assert_denied(keyspace.watch(Default::default()).await);
    assert_denied(keyspace.last_value().await);
    assert_denied(keyspace.commits(1).await);
    assert_denied(keyspace.pairs(1).await);
    assert_denied(keyspace.stored_bytes().await);

    // A revocation also affects a view that is already open.
    tokens.revoke();
    assert_denied(view.get(Lookup::Key(b"shop/a")).await);
}

#[tokio::test]
async fn f24_a_writer_sees_metadata_only_while_it_prepares_writes_and_reads_count_against_the_rate() {
    let (_dir, owner) = start().await;
    let view_of = async |guest: Guest| GuestKeyspace::new(guest, None).view(At::NOW).await.unwrap();
    let key = Lookup::Key(b"shop/a");

    let (writer, _) = shop_guest(&owner, Scope::Write, NO_RATE_LIMIT);
    assert_denied(view_of(writer.clone()).await.info(key).await);

    // While it prepares writes, the writer sees the metadata, but still not the value.
    let preparing = view_of(Guest { access: writer.access.preparing_writes(), ..writer }).await;
    assert_eq!(preparing.info(key).await.unwrap().unwrap().length, 1);
    assert_denied(preparing.entry(key).await);

    // With one call per second, one of the next hundred reads is refused.
    let (reader, _) = shop_guest(&owner, Scope::Read, 1);
    let limited = view_of(reader).await;
    limited.get(key).await.unwrap();
    let refused =
        std::iter::repeat_with(|| pentad_keyspace::wait(limited.get(key))).take(100).find_map(Result::err);
    assert!(refused.unwrap().to_string().contains("calls per second"));
}

#[tokio::test]
async fn f24_the_views_of_a_client_are_checked_against_the_token_and_are_limited() {
    let (_dir, owner) = start().await;
    let (guest, _) = shop_guest(&owner, Scope::Read, NO_RATE_LIMIT);
    let views = HeldViews::new(ViewLimits::new(Arc::new(Semaphore::new(1))));
    // The server holds the view of a call under its id. The id 0 holds nothing.
    let call = |id, kind| {
        let request = ViewRequest { id, hold: id > 0, kind: Some(kind), ..Default::default() };
        ViewCall { consistency: pentad_protocol::Consistency::Eventual.into(), request: Some(request) }
    };
    let ask = async |id, kind| views.answer(&guest, call(id, kind)).await.map_err(Error::from);
    // `values` says whether the lookup reads the value, or only the metadata.
    let lookup = |by, values| {
        Kind::Lookups(ViewLookups { lookups: vec![ViewLookup { by: Some(by) }], values, infos: true })
    };
    let scan = |prefix, after| {
        Kind::Scan(ViewScan { bounds: Some(Bounds::prefix(prefix)), after, limit: 9, ..Default::default() })
    };

    // A scan of the prefix works, but cannot continue after a key outside of it.
    assert_eq!(ask(0, scan("shop/", None)).await.unwrap().entries.len(), 1);
    assert_eq!(ask(0, scan("shop/", Some("a".into()))).await.unwrap_err().kind(), ErrorKind::InvalidInput);

    // Every kind of read is refused beyond the prefix.
    for kind in [
        lookup(By::Key("secret".into()), true),
        lookup(By::KeyOrHash("secret".into()), false),
        lookup(By::Hash(key_hash(b"secret")), true),
        lookup(By::Hash(key_hash(b"secret")), false),
        scan("s", None),
        Kind::NewestFirst(ViewAges::default()),
        Kind::Count(Bounds::all()),
        Kind::Estimate(Bounds::all()),
        Kind::LastValue(Nothing {}),
        Kind::StoredBytes(Nothing {}),
    ] {
        assert_denied(ask(0, kind).await);
    }

    // A stream holds at most 8,192 views. One more is refused until the client releases one.
    for id in 1..=8_192 {
        ask(id, Kind::Open(Nothing {})).await.unwrap();
    }
    assert_eq!(ask(9_000, Kind::Open(Nothing {})).await.unwrap_err().kind(), ErrorKind::LimitExceeded);
    ask(7, Kind::Release(Nothing {})).await.unwrap();
    ask(9_000, Kind::Open(Nothing {})).await.unwrap();
}
