//! Ordinary programs of each client. Each runs on the real server first, so that it expects nothing that
//! only Pentad does, and then on a follower among three nodes.

use std::process::Command;
use std::thread;
use std::time::Duration;

use etcd_client::{Client, Compare, CompareOp, EventType, GetOptions, PutOptions, Txn, TxnOp, WatchOptions};
use pentad_interop_clients::{Servers, output};
use redis::Commands as _;

#[test]
fn programs_for_redis_run_unchanged() {
    for servers in [Servers::real_redis(), Servers::standalone(), Servers::pentad(3)] {
        let last = servers.redis.len() - 1;
        let port = servers.redis[last];
        for (database, protocol) in [(0, "resp2"), (1, "resp3")] {
            crate_redis(&format!("redis://127.0.0.1:{port}/{database}?protocol={protocol}")).unwrap();
        }
        output(python().args(["tests/redis_py.py", &port.to_string()])).unwrap();
        let load = "-t set,get,incr,mset -n 400 -c 4 -P 10 -q".split(' ');
        output(servers.redis_tool("redis-benchmark", last).args(load)).unwrap();
        let counted = output(servers.redis_tool("redis-cli", 0).args(["get", "counter:__rand_int__"]));
        assert_eq!(counted.unwrap(), "400\n");
    }
}

fn python() -> Command {
    Command::new(std::env::var("PYTHON").unwrap_or_else(|_| "/usr/bin/python3".to_owned()))
}

/// A long value used to end the copy, and other databases stayed behind in silence.
#[test]
fn strings_move_over_from_redis_and_other_types_are_named() -> redis::RedisResult<()> {
    let servers = [Servers::real_redis(), Servers::pentad(1)];
    let urls = servers.each_ref().map(|servers| format!("redis://127.0.0.1:{}/1", servers.redis[0]));
    let connect = |url: &str| redis::Client::open(url)?.get_connection();
    let (mut old, mut new) = (connect(&urls[0])?, connect(&urls[1])?);
    let () = old.mset(&Vec::from_iter((0..500).map(|key| (key, key * 2))))?;
    let () = old.set_ex(b"\xff\n", "brief", 600)?;
    let () = old.lpush("a list", 1)?;
    let () = old.setrange("too long", 64 << 20, "x")?;
    let () = redis::pipe()
        .cmd("SELECT")
        .arg(13)
        .set("cart", "tea")
        .cmd("ACL")
        .arg(&["SETUSER", "shop"])
        .query(&mut old)?;
    let copy = python().arg("from_redis.py").args(&urls).output()?;
    assert_eq!((copy.status.code(), &copy.stdout[..]), (Some(1), &b"501 keys copied, 2 not\n"[..]));
    for name in ["a list", "too long", "db13", "shop"] {
        assert!(String::from_utf8_lossy(&copy.stderr).contains(name), "{copy:?}");
    }
    assert_eq!((new.get::<_, i64>(499)?, new.ttl::<_, i64>(499)?), (998, -1));
    assert!((1..=600).contains(&new.ttl::<_, i64>(b"\xff\n")?));
    Ok(())
}

/// The former recipe named no leased key, copied nothing beside one long key, and succeeded without a source.
#[tokio::test]
async fn keys_move_over_from_etcd_and_the_rest_is_named() -> Result<(), etcd_client::Error> {
    let (source, target) = (Servers::real_etcd(1), Servers::standalone());
    let addresses = [source.etcd[0], target.peers[0]].map(|port| format!("127.0.0.1:{port}"));
    let mut old = Client::connect([&addresses[0]], None).await?;
    // More than a page of keys that no argument of etcdctl can tell apart.
    for number in 0..1_200_u16 {
        old.put([*b"-\0", number.to_be_bytes()].concat(), number.to_string(), None).await?;
    }
    old.put(&b"\xff"[..], "", None).await?;
    old.put("long".repeat(20_000), "key", None).await?;
    let lease = old.lease_grant(600, None).await?.id();
    old.put("lock", "held", Some(PutOptions::new().with_lease(lease))).await?;
    old.role_add("shop").await?;

    let mut script = python();
    script.args(["from_etcd.py", "--pentad", &std::env::var("PENTAD").unwrap()]).args(&addresses);
    let copy = script.output()?;
    assert_eq!(
        (copy.status.code(), &copy.stdout[..]),
        (Some(1), &b"1201 keys copied, 2 not\n"[..]),
        "{copy:?}"
    );
    for name in ["longlong", "lock", "shop"] {
        assert!(String::from_utf8_lossy(&copy.stderr).contains(name), "{copy:?}");
    }
    let mut new = Client::connect([format!("127.0.0.1:{}", target.etcd[0])], None).await?;
    let rows = new.get("", Some(GetOptions::new().with_all_keys())).await?;
    assert_eq!((rows.count(), rows.kvs()[1_199].value()), (1_201, &b"1199"[..]));

    drop(target);
    assert!(output(&mut script).unwrap_err().contains("stopped after 0 keys"));
    drop(source);
    let failure = output(script.env("ETCDCTL_COMMAND_TIMEOUT", "1s")).unwrap_err();
    assert!(failure.contains("stopped after 0 keys: etcdctl"), "{failure}");
    Ok(())
}

fn crate_redis(url: &str) -> redis::RedisResult<()> {
    let mut connection = redis::Client::open(url)?.get_connection()?;
    let () = connection.set_ex("user:1", "Ada", 600)?;
    assert!((1..=600).contains(&connection.ttl::<_, i64>("user:1")?));
    let mut pipeline = redis::pipe();
    pipeline.incr("visits", 2).mget(&["visits", "user:1", "none"]);
    let answers: (i64, (i64, String, Option<String>)) = pipeline.query(&mut connection)?;
    assert_eq!(answers, (2, (2, "Ada".to_owned(), None)));
    let (doubled,): (i64,) = redis::transaction(&mut connection, &["visits"], |connection, pipeline| {
        let visits: i64 = connection.get("visits")?;
        pipeline.set("visits", visits * 2).ignore().get("visits").query(connection)
    })?;
    assert_eq!(doubled, 4);
    assert_eq!(connection.scan_match("user:*")?.collect::<Result<Vec<String>, _>>()?, ["user:1"]);
    Ok(())
}

#[tokio::test]
async fn programs_for_etcd_run_unchanged() {
    for (servers, is_pentad) in [(Servers::real_etcd(3), false), (Servers::pentad(3), true)] {
        tokio::time::timeout(Duration::from_secs(120), crate_etcd(servers.etcd[2])).await.unwrap().unwrap();
        assert_eq!(output(servers.etcdctl(1).args(["get", "app/name"])).unwrap(), "app/name\nstore\n");
        // `mkdir` fails if two rivals hold the lock at once.
        let lock = ["lock", "mutex", "--", "sh", "-c", "mkdir held && sleep 0.2 && rmdir held && echo alone"];
        thread::scope(|scope| {
            for rival in 0..6 {
                let mut etcdctl = servers.etcdctl(rival % 3);
                scope.spawn(move || assert_eq!(output(etcdctl.args(lock)).unwrap(), "alone\n"));
            }
        });
        let snapshot = output(servers.etcdctl(0).args(["snapshot", "save", "saved"]));
        assert_eq!(snapshot.is_err_and(|refusal| refusal.contains("backup DIR")), is_pentad);
    }
}

async fn crate_etcd(port: u16) -> Result<(), etcd_client::Error> {
    let mut client = Client::connect([format!("127.0.0.1:{port}")], None).await?;
    assert_eq!(client.member_list().await?.members().len(), 3);
    client.put("app/name", "shop", None).await?;
    let listed = client.get("app/", Some(GetOptions::new().with_prefix())).await?;
    let rename = Txn::new()
        .when([Compare::mod_revision("app/name", CompareOp::Equal, listed.kvs()[0].mod_revision())])
        .and_then([TxnOp::put("app/name", "store", None)]);
    assert!(client.txn(rename.clone()).await?.succeeded() && !client.txn(rename).await?.succeeded());

    let lease = client.lease_grant(5, None).await?.id();
    client.put("app/host", "a", Some(PutOptions::new().with_lease(lease))).await?;
    let (mut keeper, mut renewals) = client.lease_keep_alive(lease).await?;
    keeper.keep_alive().await?;
    assert_eq!(renewals.message().await?.unwrap().ttl(), 5);

    let next = listed.header().unwrap().revision() + 1;
    let options = WatchOptions::new().with_prefix().with_prev_key().with_start_revision(next);
    let (mut watch, mut events) = (client.watch("app/", Some(options)).await?, Vec::new());
    while events.len() < 3 {
        events.extend_from_slice(watch.message().await?.unwrap().events());
    }
    let seen: Vec<_> =
        events.iter().map(|it| (it.event_type(), it.prev_kv().map(|row| row.value_str().unwrap()))).collect();
    assert_eq!(
        seen,
        [(EventType::Put, Some("shop")), (EventType::Put, None), (EventType::Delete, Some("a"))]
    );
    Ok(())
}
