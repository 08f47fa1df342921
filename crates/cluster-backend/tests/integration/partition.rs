//! Tests of clusters in which some nodes cannot reach others.

use std::time::{Duration, Instant};

use pentad_client::wire::{self, Consistency, reply};
use pentad_testkit::{PATIENCE, eventually};

use crate::links::Linked;
use crate::support::{call_within, get, get_at, log, put, set, three};

/// The timeout of calls that may get no answer.
const SHORT_MS: u32 = 1_500;

fn get_of(key: &'static str) -> wire::call::Kind {
    let consistency = Consistency::Linearizable.into();
    wire::call::Kind::Get(wire::GetRequest { key: key.into(), consistency, ..Default::default() })
}

/// Leader and follower cannot reach each other, in one or both directions. Nodes that reach a majority
/// continue, and the follower, which hears no leader, does not depose the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f21_a_link_of_the_leader_that_is_cut_both_ways_or_one_way_stops_nobody_else() {
    pentad_testkit::needs_linux!("127.0.0.2");
    log();
    let linked = Linked::start().await;
    let trio = &linked.trio;
    for (round, links) in [&[(0, 1), (1, 0)][..], &[(0, 1)]].into_iter().enumerate() {
        trio.lead(0).await;
        let term = trio.node(0).status().term;
        set(trio.node(0), "n", &format!("before {round}")).await;
        trio.agree().await;
        linked.cut(links);
        let begun = Instant::now();
        let mut count = 0;
        // The follower gets the time for several elections.
        while count <= 20 || begun.elapsed() < Duration::from_secs(5) {
            set(trio.node(count % 2 * 2), "n", &format!("{round}-{count}")).await;
            count += 1;
        }
        let behind = trio.node(1).store().unwrap().get("n").unwrap().unwrap();
        assert_eq!(&*behind, format!("before {round}").as_bytes(), "nothing reaches the follower");
        // The isolated follower answers with the last value, or with an error.
        let answer = tokio::time::timeout(PATIENCE, call_within(SHORT_MS, trio.node(1), get_of("n")));
        match answer.await.expect("the call ends although the link stays cut") {
            Ok(reply::Kind::Get(got)) => assert_eq!(got.value.unwrap(), format!("{round}-{}", count - 1)),
            Ok(other) => panic!("{other:?}"),
            Err(_) => {}
        }
        for number in [0, 2] {
            let status = trio.node(number).status();
            assert_eq!((status.leader_id, status.term), (Some(1), term), "node {number}");
        }
        linked.heal();
        trio.agree().await;
        assert_eq!(get(trio.node(1), "n").await, Some(format!("{round}-{}", count - 1)));
    }
}

/// The leader is isolated. It must acknowledge no writes and serve no linearizable reads. The others
/// continue, and afterwards all nodes agree.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f21_a_leader_that_reaches_nobody_commits_nothing_and_the_others_go_on() {
    pentad_testkit::needs_linux!("127.0.0.2");
    log();
    let linked = Linked::start().await;
    let trio = &linked.trio;
    set(trio.node(0), "n", "before").await;
    trio.lead(0).await;
    linked.cut(&[(0, 1), (1, 0), (0, 2), (2, 0)]);
    let lonely = call_within(SHORT_MS, trio.node(0), put("lonely", "1")).await.unwrap_err();
    assert!(lonely.outcome_unknown, "{lonely:?}");

    // The others elect a leader as soon as the lease of the old one has ended.
    eventually("the others serve", async || {
        call_within(SHORT_MS, trio.node(1), put("n", "after")).await.is_ok()
    })
    .await;
    assert_eq!(get(trio.node(2), "n").await.as_deref(), Some("after"));
    let led = trio.node(2).status();
    std::assert_matches!(led.leader_id, Some(2 | 3), "{led:?}");

    for consistency in [Consistency::Linearizable, Consistency::Lease] {
        let read = match consistency {
            Consistency::Linearizable => call_within(SHORT_MS, trio.node(0), get_of("n")).await.map(drop),
            _ => get_at(trio.node(0), "n", consistency).await.map(drop),
        };
        assert!(read.is_err(), "{consistency:?} of one that leads nobody");
    }
    assert!(call_within(SHORT_MS, trio.node(0), put("lonely", "2")).await.is_err());
    linked.heal();
    trio.agree().await;
    for number in 0..3 {
        let node = trio.node(number);
        assert_eq!(get(node, "n").await.as_deref(), Some("after"));
        assert_eq!(node.status().leader_id, trio.node(1).status().leader_id);
    }
}

/// Regression: a leader tried to connect to a dead follower thousands of times per second, which took half a
/// processor. openraft's pause comes with its first request, and the node did not wait for that before it
/// connected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f21_a_follower_that_is_gone_is_not_tried_without_a_pause() {
    let mut trio = three().await;
    trio.kill(2);
    let place =
        eventually("its address is free", async || tokio::net::TcpListener::bind(trio.address(2)).await)
            .await;
    let (mut tries, begun) = (0, Instant::now());
    let end = begun + Duration::from_secs(3);
    while let Ok(tried) = tokio::time::timeout_at(end.into(), place.accept()).await {
        drop(tried.unwrap());
        tries += 1;
        if tries % 10 == 0 {
            set(trio.node(0), "n", &tries.to_string()).await;
        }
    }
    println!("{tries} connections in 3 s");
    // Heartbeats, appends, and a small margin.
    assert!(tries < 150, "{tries} connections in 3 s");
}
