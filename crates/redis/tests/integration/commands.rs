//! Commands one by one, with the replies that Redis 7.2 gives.

use pentad_cluster_backend::ClientApi as _;

use crate::support::Served;

async fn check(cases: &[(&str, &str)]) {
    let served = Served::start().await;
    let mut client = served.client().await;
    for (command, reply) in cases {
        let mut found = client.ask(command).await;
        // The clock runs during the test, so a remaining time is rounded up to 1,000 seconds.
        if command.starts_with("TTL")
            && let Ok(seconds) = found.trim_matches(['(', ')']).parse::<u64>()
        {
            found = format!("({})", seconds.next_multiple_of(1_000));
        }
        assert_eq!(found, *reply, "{command}");
    }
    served.node.shutdown().await;
}

#[tokio::test]
async fn values_are_read_and_written() {
    check(&[
        ("GET k", "nil"),
        ("SET k v", "OK"),
        ("get k", "\"v\""),
        ("SET k w NX", "nil"),
        ("SET k w XX GET", "\"v\""),
        ("SET new w XX", "nil"),
        ("SETNX k x", "(0)"),
        ("GETSET k x", "\"w\""),
        ("APPEND k yz", "(3)"),
        ("STRLEN k", "(3)"),
        ("GETRANGE k 1 -1", "\"yz\""),
        ("GETRANGE k -100 100", "\"xyz\""),
        ("GETRANGE k 2 1", "\"\""),
        ("SETRANGE k 5 !", "(6)"),
        ("GET k", "\"xyz\\0\\0!\""),
        ("MSET a 1 b 2 a 3", "OK"),
        ("MGET a b c", "[\"3\" \"2\" nil]"),
        ("MSETNX c 1 a 1", "(0)"),
        ("GETDEL a", "\"3\""),
        ("GETDEL a", "nil"),
        ("MSET a", "!ERR wrong number of arguments for 'mset' command"),
        ("SET k", "!ERR wrong number of arguments for 'set' command"),
        ("SET k v EX", "!ERR syntax error"),
        ("SET k v EX 0", "!ERR invalid expire time in 'set' command"),
        ("LPUSH k v", "!ERR unknown command 'LPUSH', with args beginning with: 'k' 'v' "),
    ])
    .await;
}

#[tokio::test]
async fn numbers_are_added() {
    check(&[
        ("INCR n", "(1)"),
        ("INCRBY n 41", "(42)"),
        ("DECRBY n 2", "(40)"),
        ("DECR n", "(39)"),
        ("INCRBYFLOAT f 0.1", "\"0.1\""),
        ("INCRBYFLOAT f 0.2", "\"0.3\""),
        ("DEL f", "(1)"),
        ("INCRBYFLOAT n 0.5", "\"39.5\""),
        ("INCR n", "!ERR value is not an integer or out of range"),
        ("SET n 9223372036854775807", "OK"),
        ("INCR n", "!ERR increment or decrement would overflow"),
        ("GET n", "\"9223372036854775807\""),
        ("SET n 1 EX 100000", "OK"),
        ("INCR n", "(2)"),
        ("TTL n", "(100000)"),
    ])
    .await;
}

#[tokio::test]
async fn keys_are_counted_moved_and_deleted() {
    check(&[
        ("MSET a 1 b 2 c 3", "OK"),
        ("EXISTS a a x", "(2)"),
        ("TYPE a", "string"),
        ("TYPE x", "none"),
        ("RENAME x y", "!ERR no such key"),
        ("RENAME a d", "OK"),
        ("RENAMENX d b", "(0)"),
        ("COPY b e", "(1)"),
        ("COPY c e", "(0)"),
        ("COPY c e REPLACE", "(1)"),
        ("MGET a b c d e", "[nil \"2\" \"3\" \"1\" \"3\"]"),
        ("DBSIZE", "(4)"),
        ("KEYS [b-d]", "[\"b\" \"c\" \"d\"]"),
        ("SCAN 0 COUNT 100 MATCH *", "[\"0\" [\"b\" \"c\" \"d\" \"e\"]]"),
        ("DEL b c x", "(2)"),
        ("FLUSHDB", "OK"),
        ("RANDOMKEY", "nil"),
        ("SCAN 17", "[\"0\" []]"),
        ("SET key value", "OK"),
        ("MEMORY USAGE key SAMPLES 0", "(8)"),
    ])
    .await;
}

#[tokio::test]
async fn keys_expire() {
    check(&[
        ("TTL k", "(-2)"),
        ("SET k v", "OK"),
        ("TTL k", "(-1)"),
        ("EXPIRE k 100000 XX", "(0)"),
        ("EXPIRE k 100000", "(1)"),
        ("EXPIRE k 50000 GT", "(0)"),
        ("EXPIRE k 50000 LT", "(1)"),
        ("TTL k", "(50000)"),
        ("SET k w KEEPTTL", "OK"),
        ("TTL k", "(50000)"),
        ("GETEX k PERSIST", "\"w\""),
        ("TTL k", "(-1)"),
        ("PEXPIREAT k 7258118400000", "(1)"),
        ("PEXPIRETIME k", "(7258118400000)"),
        ("EXPIRETIME k", "(7258118400)"),
        ("PERSIST k", "(1)"),
        ("PERSIST k", "(0)"),
        ("EXPIRE k -1", "(1)"),
        ("GET k", "nil"),
        ("SET k v PX 1", "OK"),
    ])
    .await;
}

#[tokio::test]
async fn blocks_are_atomic_and_watched_keys_stop_them() {
    let served = Served::start().await;
    let (mut one, mut other) = (served.client().await, served.client().await);
    assert_eq!(one.ask("WATCH k").await, "OK");
    assert_eq!(one.ask("MULTI").await, "OK");
    assert_eq!(one.ask("SET k 1").await, "QUEUED");
    assert_eq!(other.ask("SET k 2").await, "OK");
    assert_eq!(one.ask("EXEC").await, "nil", "the key has changed");
    assert_eq!(one.ask("GET k").await, "\"2\"");
    for command in ["MULTI", "INCR k", "SET s text", "INCR s", "GET k"] {
        one.ask(command).await;
    }
    assert_eq!(one.ask("EXEC").await, "[(3) OK !ERR value is not an integer or out of range \"3\"]");
    one.ask("MULTI").await;
    assert!(one.ask("NOSUCH").await.starts_with("!ERR unknown command"));
    assert_eq!(one.ask("EXEC").await, "!EXECABORT Transaction discarded because of previous errors.");
    assert_eq!(one.ask("EXEC").await, "!ERR EXEC without MULTI");
    served.node.shutdown().await;
}

#[tokio::test]
async fn other_interfaces_read_the_same_keys() {
    let served = Served::start().await;
    let mut client = served.client().await;
    client.ask("SET user:1 Ada").await;
    assert_eq!(served.node.get("user:1").await.unwrap().as_deref(), Some(&b"Ada"[..]));
    served.node.put("user:2", "Grace").await.unwrap();
    assert_eq!(client.ask("GET user:2").await, "\"Grace\"");
    // A database is a namespace.
    assert_eq!(client.ask("SELECT 1").await, "OK");
    assert_eq!(client.ask("GET user:1").await, "nil");
    client.ask("SET k v").await;
    assert_eq!(client.ask("DBSIZE").await, "(1)");
    assert_eq!(client.ask("SELECT 0").await, "OK");
    assert_eq!(client.ask("DBSIZE").await, "(2)");
    served.node.shutdown().await;
}

/// Regression: the reply to `HELLO 3` was an array of version 2, so current clients could not connect.
#[tokio::test]
async fn hello_is_answered_in_the_version_that_it_selects() {
    let served = Served::start().await;
    let mut client = served.client().await;
    for (command, mark) in [("HELLO 3", '{'), ("HELLO", '{'), ("HELLO 2", '['), ("HELLO", '[')] {
        let reply = client.ask(command).await;
        assert!(reply.starts_with(mark), "{command}: {reply}");
    }
    served.node.shutdown().await;
}

/// Regression: each line of an HTTP request counted as a command, so a web page could write keys.
#[tokio::test]
async fn f24_no_line_of_an_http_request_is_executed() {
    let served = Served::start().await;
    let mut client = served.client().await;
    client.ask("SET /key v").await;
    for head in [
        "POST / HTTP/1.1\r\nHost: localhost",
        "PUT /a HTTP/1.0",
        "GET http://localhost/ HTTP/1.1",
        "OPTIONS * HTTP/1.1",
        // A method of WebDAV, and a valid command.
        "COPY /key HTTP/1.1",
        "host:localhost",
    ] {
        let mut browser = served.client().await;
        browser.send_bytes(format!("{head}\r\n\r\nSET web 1\r\n").as_bytes()).await;
        assert!(browser.reply().await.ends_with("not HTTP requests"), "{head}");
        assert_eq!(browser.reply().await, "closed", "{head}");
        assert_eq!(client.ask("DBSIZE").await, "(1)", "{head}");
    }
    client.send_bytes(b"SET version HTTP/1.1\r\n").await;
    assert_eq!(client.reply().await, "OK");
    assert_eq!(client.ask("SET /path HTTP/1.1").await, "OK", "only typed commands can be mistaken");
    served.node.shutdown().await;
}

#[tokio::test]
async fn clients_choose_the_version_of_the_protocol() {
    let served = Served::start().await;
    let mut client = served.client().await;
    assert!(client.ask("HELLO 3").await.contains("\"proto\" (3)"));
    assert_eq!(client.ask("GET k").await, "nil");
    assert!(client.ask("HELLO 4").await.starts_with("!NOPROTO"));
    assert_eq!(client.ask("PING a_b").await, "\"a b\"");
    assert!(client.ask("AUTH x").await.contains("no token"));
    assert_eq!(client.ask("QUIT").await, "OK");
    assert_eq!(client.reply().await, "closed");
    served.node.shutdown().await;
}
