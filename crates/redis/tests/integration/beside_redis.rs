//! Sends the same commands to a real Redis, if one is installed. Every reply and notification must be equal.

use std::process::{Command, Stdio};

use pentad_testkit::{Process, Random, eventually, free_port, skip};

use crate::random_commands::packet;
use crate::scripts::eval;
use crate::support::{Client, Served, ServedDirectory, shut_down};

/// A Redis server on a free port, without persistence.
struct Redis {
    _process: Process,
    address: String,
}

impl Redis {
    /// `None` where Redis is not installed.
    async fn start() -> Option<Self> {
        let port = free_port();
        let process = Process::spawn(
            Command::new("redis-server")
                .args([
                    "--port",
                    &port.to_string(),
                    "--bind",
                    "127.0.0.1",
                    "--save",
                    "",
                    "--appendonly",
                    "no",
                ])
                .args(["--notify-keyspace-events", "KEA"])
                .stdout(Stdio::null()),
        )
        .ok()?;
        let redis = Self { _process: process, address: format!("127.0.0.1:{port}") };
        eventually("Redis listens", async || tokio::net::TcpStream::connect(&redis.address).await.is_ok())
            .await;
        Some(redis)
    }
}

/// A connection to each of the two servers.
struct Pair {
    theirs: Client,
    ours: Client,
}

impl Pair {
    async fn connect(redis: &Redis, address: &str, version: usize) -> Self {
        let mut pair =
            Self { theirs: Client::connect(&redis.address).await, ours: Client::connect(address).await };
        for client in [&mut pair.theirs, &mut pair.ours] {
            client.ask(&format!("HELLO {version}")).await;
        }
        pair
    }

    async fn compare(&mut self, commands: &str) {
        assert_eq!(self.ours.pipeline(commands).await, self.theirs.pipeline(commands).await, "{commands}");
        assert_eq!(
            std::mem::take(&mut self.ours.marks),
            std::mem::take(&mut self.theirs.marks),
            "types of {commands}"
        );
    }
}

/// Three connections send random packets, and three others receive the notifications of one database each.
async fn compare_at_random(redis: &Redis, addresses: &[&str], seed: u64) {
    let (mut random, mut writers, mut listeners) = (Random::new(seed), Vec::new(), Vec::new());
    for (number, address) in addresses.iter().cycle().take(3).enumerate() {
        writers.push(Pair::connect(redis, address, 2 + number % 2).await);
        let listener = listeners.push_mut(Pair::connect(redis, address, 3 - number % 2).await);
        listener.compare(&format!("PSUBSCRIBE __key*@{number}__:*")).await;
    }
    for _ in 0..500 {
        let (writer, commands) = (random.index(3), packet(&mut random));
        println!("{writer}: {commands}");
        writers[writer].compare(&commands).await;
    }
    for (database, Pair { theirs, ours }) in listeners.iter_mut().enumerate() {
        writers[0].compare(&format!("SELECT {database}; MGET a b c d; SET end 1")).await;
        for key in ["a", "b", "c", "d"] {
            let ask = async |client: &mut Client| -> i64 {
                client.ask(&format!("TTL {key}")).await.trim_matches(['(', ')']).parse().unwrap()
            };
            // The two servers are not asked at the same moment.
            assert!(ask(&mut writers[0].theirs).await.abs_diff(ask(&mut writers[0].ours).await) < 500);
        }
        let mut event = String::new();
        while !event.ends_with("\"end\"]") {
            event = theirs.reply().await;
            assert_eq!(ours.reply().await, event);
        }
        assert_eq!(ours.marks, theirs.marks);
    }
}

#[tokio::test]
async fn replies_are_those_of_redis() {
    let Some(redis) = Redis::start().await else {
        return skip("replies_are_those_of_redis", "redis-server is not installed");
    };
    let served = Served::start().await;
    compare_at_random(&redis, &[&served.address], 7).await;
    let nodes = vec![served.restart().await];
    compare_at_random(&redis, &[&nodes[0].address], 8).await;
    shut_down(nodes).await;
}

#[tokio::test]
async fn three_nodes_reply_like_one_redis() {
    let Some(redis) = Redis::start().await else {
        return skip("three_nodes_reply_like_one_redis", "redis-server is not installed");
    };
    let nodes = Served::three().await;
    compare_at_random(&redis, &Vec::from_iter(nodes.iter().map(|served| &*served.address)), 9).await;
    shut_down(nodes).await;
}

#[tokio::test]
async fn a_served_directory_replies_like_redis() {
    let Some(redis) = Redis::start().await else {
        return skip("a_served_directory_replies_like_redis", "redis-server is not installed");
    };
    let served = ServedDirectory::start().await;
    compare_at_random(&redis, &[&served.address], 10).await;
    served.server.shutdown().await;
}

#[tokio::test]
async fn rare_commands_and_errors_are_those_of_redis() {
    let Some(redis) = Redis::start().await else {
        return skip("rare_commands_and_errors_are_those_of_redis", "redis-server is not installed");
    };
    let served = Served::start().await;
    for version in [2, 3] {
        let mut pair = Pair::connect(&redis, &served.address, version).await;
        for commands in include_str!("rare_commands.txt").lines() {
            pair.compare(commands).await;
        }
    }
    served.node.shutdown().await;
}

/// The sums had 53 bits, so 0.1 + 0.2 was 0.30000000000000004. On other processors, Redis itself has other sums.
#[cfg(target_arch = "x86_64")]
#[tokio::test]
async fn f47_sums_of_floats_are_those_of_redis() {
    let Some(redis) = Redis::start().await else {
        return skip("f47_sums_of_floats_are_those_of_redis", "redis-server is not installed");
    };
    let served = ServedDirectory::start().await;
    let mut pair = Pair::connect(&redis, &served.address, 2).await;
    let edges = "0 -0 0.1 +.2 5. 1000.1 -1E3 9007199254740993 18446744073709551617 18446744073709551619 1e-17 -4e-18 \
                 0.000003814697265625 1e400 1.1e4932 1.2e4932 1e-4940 1e-4960 0e99999999999 1e99999999999 \
                 -inf Infinity nan 1e . 1_0 --1";
    let longest = ["1".repeat(4_000), format!("1.{}", "3".repeat(5_117)), format!("1.{}", "3".repeat(5_118))];
    let edges = Vec::from_iter(edges.split(' ').chain(longest.iter().map(String::as_str)));
    for first in &edges {
        let sums =
            Vec::from_iter(edges.iter().map(|second| format!("SET f {first}; INCRBYFLOAT f {second}")));
        pair.compare(&sums.join("; ")).await;
    }

    let mut random = Random::new(11);
    for power in -25..25 {
        let mut add =
            || format!("INCRBYFLOAT f {}{}e{power}", ["", "-"][random.index(2)], random.index(100_000));
        let sums = Vec::from_iter((0..40).map(|_| add()));
        pair.compare(&format!("DEL f; {}; GET f", sums.join("; "))).await;
    }
    served.server.shutdown().await;
}

/// `cjson` changed fractions, made objects of arrays with gaps, and raised errors that became successful replies.
#[tokio::test]
async fn f31_scripts_convert_values_as_in_redis() {
    let Some(redis) = Redis::start().await else {
        return skip("f31_scripts_convert_values_as_in_redis", "redis-server is not installed");
    };
    let served = Served::start().await;
    for version in [2, 3] {
        let Pair { mut theirs, mut ours } = Pair::connect(&redis, &served.address, version).await;
        for script in include_str!("scripts.txt").lines() {
            let ask = async |client: &mut Client| {
                let reply = eval(client, script).await;
                // Only Redis ends an error with its line.
                (
                    reply.split(", on @user_script").next().unwrap().to_owned(),
                    std::mem::take(&mut client.marks),
                )
            };
            assert_eq!(ask(&mut ours).await, ask(&mut theirs).await, "{script}");
        }
    }
    served.node.shutdown().await;
}
