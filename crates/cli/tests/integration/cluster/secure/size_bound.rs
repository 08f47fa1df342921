//! The size bound holds for a limited token, and an operator sees its effects.

use pentad_client::security::{Grant, Scope};
use pentad_client::wire::{self, operation::Kind};
use pentad_client::{Client, Failure, Transport as _};
use pentad_etcd::wire::LeaseGrantRequest;
use pentad_etcd::wire::lease_client::LeaseClient;
use pentad_keyspace::{Batch, ErrorKind, Keyspace};
use pentad_testkit::until;

use super::certs::{done, errors, refused};
use super::protocols::{Redis, Served, fetch, field, metric, with_header};

const KINDS: [&str; 2] = ["--standalone", "--new-cluster"];
const SHOP: [&str; 4] = ["--scope", "read,write", "--prefix", "shop:"];
const WITHOUT_FIGURES: &str = "the store has reached its size bound; nothing was written";

fn redis_of(served: &Served, token: &str) -> Redis {
    let mut redis = served.redis();
    assert_eq!(redis.ask(&format!("AUTH {token}")), "+OK");
    redis
}

/// Creates all namespaces with one write.
async fn make_namespaces(client: &Client, names: impl IntoIterator<Item = String>) -> Result<(), Failure> {
    let operations =
        names.into_iter().map(|name| Kind::MakeNamespace(wire::Namespace { name }).into()).collect();
    client.call(wire::Write { operations, ..Default::default() }.into()).await.map(drop)
}

fn put(served: &Served, key: &str, length: usize) -> std::process::Output {
    served.cluster.pentad(&["put", key, &"v".repeat(length)])
}

#[track_caller]
fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text}");
}

/// Regression: a token filled the namespace of table types beyond the bound. The next put evicted every key and
/// still failed, and no listing showed why.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_limited_token_cannot_fill_the_size_bound_of_a_cache() {
    for kind in KINDS {
        let served = Served::start_with(&[kind, "--size-max", "100000", "--evict"]);
        let shop = served.client(&served.token(&SHOP)).await;
        done(&put(&served, "bank:old", 20_000));
        make_namespaces(&shop, ["pentad-tables".to_owned()]).await.unwrap();
        let mut taken = 0;
        for number in 0..12 {
            let name = format!("shop:{number}{}\0", "n".repeat(10_000));
            let mut batch = Batch::new();
            batch.in_namespace("pentad-tables");
            batch.put([b"\xff", name.as_bytes()].concat(), "u64");
            match shop.keyspace().commit(batch).await {
                Ok(_) => taken += 1,
                Err(error) => assert_has(&error.to_string(), WITHOUT_FIGURES),
            }
        }
        assert_eq!(taken, 7, "{kind}");
        for key in ["bank:new", "bank:old"] {
            refused(&put(&served, key, 40_000), "Eviction cannot make that much room");
        }
        let stats = done(&served.cluster.pentad(&["stats"]));
        assert_has(&stats, "main keyspace   1 key,");
        assert_has(&stats, "\"pentad-tables\": 7 keys, about 68.");
        done(&put(&served, "bank:new", 20_000));
    }
}

/// Regression: Redis reported `noeviction` and no evicted key, and neither a metric nor the log counted them.
#[test]
fn an_operator_sees_the_evictions_at_the_size_bound() {
    for kind in KINDS {
        let served = Served::start_with(&[kind, "--size-max", "100000", "--evict"]);
        let mut operator = redis_of(&served, &served.token(&["--scope", "admin"]));
        for number in 0..10 {
            assert_eq!(operator.ask(&format!("SET {number} {}", "v".repeat(30_000))), "+OK");
        }
        let info = operator.ask("INFO");
        assert_has(&info, "maxmemory:100000\r\nmaxmemory_policy:allkeys-lru\r\n");
        assert_has(&info, "evicted_keys:7\r\n");
        until("the size is measured", || operator.ask("INFO memory").contains("used_memory_human:0.09M"));
        assert_eq!(operator.ask("CONFIG GET maxmemory*"), "[maxmemory 100000 maxmemory-policy allkeys-lru]");
        assert_eq!(metric(&served.http, "pentad_store_evicted_keys_total"), Some(7));
        assert_has(&fetch(&served.http, "/"), "Evicted keys<dd>7<");
        until("the log has a line", || served.cluster.nodes[0].log().contains("evicted the oldest entries"));

        let mut shop = redis_of(&served, &served.token(&SHOP));
        assert_eq!(
            shop.ask("INFO memory stats"),
            "# Memory\r\nmaxmemory_policy:allkeys-lru\r\n\r\n# Stats\r\n"
        );
        assert_eq!(shop.ask("CONFIG GET maxmemory*"), "[maxmemory 0 maxmemory-policy allkeys-lru]");
    }
}

/// Regression: the page said that a full store accepts writes.
#[test]
fn the_status_page_follows_the_refusals_at_the_size_bound() {
    for kind in KINDS {
        let served = Served::start_with(&[kind, "--size-max", "100000"]);
        let page = || fetch(&served.http, "/");
        refused(&put(&served, "huge", 110_000), "size bound");
        assert_has(&page(), "accepts writes.");
        done(&put(&served, "a", 60_000));
        refused(&put(&served, "b", 60_000), "size bound");
        assert_has(&page(), "refuses large writes.</strong> The size bound leaves room for 39");
        done(&put(&served, "b", 39_000));
        refused(&put(&served, "c", 2000), "size bound");
        assert_has(&page(), "accepts no writes.</strong> The store has reached its size bound.");
        assert_eq!(metric(&served.http, "pentad_accepts_writes"), Some(0));
        assert_has(&fetch(&served.http, "/readyz"), "the node is ready");
        until("the log warns", || served.cluster.nodes[0].log().contains("has reached its size bound"));
        assert_eq!(redis_of(&served, &served.token(&["--scope", "write"])).ask("DEL a"), ":1");
        until("the page recovers", || page().contains("accepts writes."));
    }
}

/// Regression: a refusal told every token the size of the store, and a lease was never refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_size_bound_refuses_a_limited_token_without_figures_in_every_protocol() {
    for kind in KINDS {
        let served = Served::start_with(&[kind, "--size-max", "100000"]);
        done(&put(&served, "bank", 99_980));
        let token = served.token(&SHOP);
        assert_has(&errors(&put(&served, "more", 1)), "its entries take");

        let mut batch = Batch::new();
        batch.put("shop:tea", "3");
        let error = served.client(&token).await.keyspace().commit(batch).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::DiskFull);
        assert_has(&error.to_string(), WITHOUT_FIGURES);

        let mut redis = redis_of(&served, &token);
        for lines in ["SET shop:tea 3", "INCR shop:tea", "APPEND shop:tea 3", "MULTI\nSETNX shop:tea 3\nEXEC"]
        {
            assert_has(&redis.ask(lines), &format!("-OOM {WITHOUT_FIGURES}"));
        }

        let insert = field(2, field(1, [field(1, "shop:tea"), field(2, "3")].concat()));
        let answer = served.d_engine(&token, "HandleClientWrite", insert).await;
        assert_has(&format!("{answer:?}"), WITHOUT_FIGURES);

        let mut leases = LeaseClient::new(served.channel(&served.etcd).await);
        let grant = with_header(LeaseGrantRequest { ttl: 60, id: 0 }, "token", &token);
        let status = leases.lease_grant(grant).await.unwrap_err();
        assert_eq!(status.message(), "etcdserver: mvcc: database space exceeded");
    }
}

/// Regression: a token with a prefix created namespaces without end, and no bound counted them.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_size_bound_limits_the_namespaces_of_a_token_with_a_prefix() {
    const REFUSAL: &str = "the store has reached its size bound for namespaces";
    for kind in KINDS {
        let served = Served::start_with(&[kind, "--size-max", "100000"]);
        // The command would limit the token to one namespace.
        let grant =
            Grant { scopes: vec![Scope::Read, Scope::Write], prefix: "shop:".into(), ..Grant::default() };
        let operator = served.client(&served.token(&["--scope", "admin"])).await;
        let token = operator.tokens().create(grant).await.unwrap().reveal();
        let shop = served.client(&token).await;
        let create = |numbers: std::ops::Range<u32>| {
            make_namespaces(&shop, numbers.map(|number| format!("n{number}")))
        };
        assert_has(&create(0..1_000).await.unwrap_err().message, REFUSAL);
        for tens in 0..99 {
            create(tens * 10..tens * 10 + 10).await.unwrap();
        }
        // The tokens have a namespace too, so there is room for nine more.
        let (one, other) = tokio::join!(create(1_000..1_009), create(2_000..2_009));
        assert_ne!(one.is_ok(), other.is_ok(), "{kind}");
        let mut redis = redis_of(&served, &token);
        assert_has(&redis.ask("SELECT more\nSET shop:tea 3"), &format!("-OOM {REFUSAL}"));

        create(0..10).await.unwrap();
        make_namespaces(&shop, ["pentad-tables".to_owned()]).await.unwrap();
        let bank = served.client(&served.token(&["--scope", "write", "--namespace", "bank"])).await;
        make_namespaces(&bank, ["bank".to_owned()]).await.unwrap();
        done(&served.cluster.pentad(&["put", "--namespace", "more", "key", "value"]));
        assert_eq!(redis.ask("SET shop:tea 3"), "+OK");
    }
}

/// Regression: a limited token filled the disk with uploads that it never committed.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_size_bound_limits_the_unfinished_uploads_of_a_limited_token() {
    for kind in KINDS {
        let served = Served::start_with(&[kind, "--size-max", "100000"]);
        let shop = served.client(&served.token(&SHOP)).await.keyspace();
        let operator = served.client(&served.token(&["--scope", "admin"])).await.keyspace();
        let upload = |keyspace: &dyn Keyspace, mebibytes: usize| {
            let mut upload = keyspace.upload()?;
            upload.write(&vec![0; mebibytes << 20])?;
            upload.finish()
        };
        let unfinished = upload(&*shop, 15).unwrap();
        assert_has(&upload(&*shop, 3).unwrap_err().to_string(), "its size bound for unfinished uploads");
        upload(&*operator, 3).unwrap();
        drop(unfinished);
        until("the upload is discarded", || upload(&*shop, 3).is_ok());
    }
}
