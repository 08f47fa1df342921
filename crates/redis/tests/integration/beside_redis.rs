//! Sends the same random commands to a real Redis, if one is installed. Every reply must be equal.

#[path = "../../../traits/tests/support/skip.rs"]
mod skip;

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::support::{Client, Served};

/// A Redis server on a free port, without persistence.
struct Redis {
    process: Child,
    address: String,
}

impl Redis {
    /// `None` where Redis is not installed.
    async fn start() -> Option<Self> {
        let port = std::net::TcpListener::bind("127.0.0.1:0").ok()?.local_addr().ok()?.port();
        let process = Command::new("redis-server")
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .stdout(Stdio::null())
            .spawn()
            .ok()?;
        let redis = Self { process, address: format!("127.0.0.1:{port}") };
        for _ in 0..100 {
            if tokio::net::TcpStream::connect(&redis.address).await.is_ok() {
                return Some(redis);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("redis-server does not listen on {}", redis.address);
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Reproducible pseudorandom numbers.
struct Numbers(u64);

impl Numbers {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % end
    }

    fn one<'a>(&mut self, of: &[&'a str]) -> &'a str {
        of[self.below(of.len())]
    }
}

const VALUES: &[&str] = &["0", "7", "-3", "text", "", "3.5", "9223372036854775800", "a_b"];
const PLACES: &[&str] = &["0", "1", "-1", "-2", "5", "100", "x"];

fn command(numbers: &mut Numbers) -> String {
    let mut key = || numbers.one(&["a", "b", "c", "d"]);
    let (first, second) = (key(), key());
    let value = numbers.one(VALUES);
    let (from, to) = (numbers.one(PLACES), numbers.one(PLACES));
    // No key expires during the test, and no two times are so near that the speed of a server could decide
    // which is later.
    let distant = ((1 + numbers.below(1_000)) * 1_000_000).to_string();
    let time = numbers.one(&[&distant, &distant, "0", "-1", "x", "9223372036854775807"]);
    let option =
        numbers.one(&["NX", "XX", "GT", "LT", "KEEPTTL", "GET", "PERSIST", "EX_90000"]).replace('_', " ");
    match numbers.below(32) {
        0..4 => format!("SET {first} {value}"),
        4 => format!("SET {first} {value} {option}"),
        5 => format!("SET {first} {value} PX {time}"),
        6 => format!("SETEX {first} {time} {value}"),
        7 => format!("SETNX {first} {value}"),
        8 => format!("GETSET {first} {value}"),
        9 => format!("GETDEL {first}"),
        10 => format!("GETEX {first} {option}"),
        11 => format!("MSET {first} {value} {second} {from}"),
        12 => format!("MSETNX {first} {value} {second} {from}"),
        13 => format!("MGET {first} {second} x"),
        14 => format!("APPEND {first} {value}"),
        15 => format!("GETRANGE {first} {from} {to}"),
        16 => format!("SETRANGE {first} {from} {value}"),
        17 => format!("INCR {first}"),
        18 => format!("DECRBY {first} {value}"),
        19 => format!("INCRBY {first} {value}"),
        20 => format!("STRLEN {first}"),
        21 => format!("DEL {first} {second}"),
        22 => format!("EXISTS {first} {second} {second}"),
        23 => format!("EXPIRE {first} {time}"),
        24 => format!("EXPIRE {first} {time} {option}"),
        25 => format!("PERSIST {first}"),
        26 => format!("TTL {first}"),
        27 => format!("RENAME {first} {second}"),
        28 => format!("RENAMENX {first} {second}"),
        29 => format!("COPY {first} {second}"),
        30 => "DBSIZE".to_owned(),
        _ => format!("GET {first}"),
    }
}

/// A remaining time, in units of 1,000 seconds, because the two servers are not asked at the same moment.
fn rounded(reply: &str) -> String {
    let seconds: i64 = reply.trim_matches(['(', ')']).parse().unwrap();
    if seconds < 0 { reply.to_owned() } else { ((seconds + 500) / 1_000).to_string() }
}

#[tokio::test]
async fn replies_are_those_of_redis() {
    let Some(redis) = Redis::start().await else {
        return skip::skip("replies_are_those_of_redis", "redis-server is not installed");
    };
    let served = Served::start().await;
    let (mut theirs, mut ours) = (Client::connect(&redis.address).await, served.client().await);
    let mut numbers = Numbers(7);
    let mut history = Vec::new();
    for _ in 0..2_000 {
        let command = command(&mut numbers);
        let (mut expected, mut found) = (theirs.ask(&command).await, ours.ask(&command).await);
        if command.starts_with("TTL") {
            for reply in [&mut expected, &mut found] {
                *reply = rounded(reply);
            }
        }
        history.push(format!("{command} -> {expected}"));
        let before = &history[history.len().saturating_sub(12)..];
        assert_eq!(found, expected, "{}", before.join("\n"));
    }
    served.node.shutdown().await;
}
