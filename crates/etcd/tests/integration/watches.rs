//! Progress, fragments and lost leaders in watches.

use pentad_etcd::wire::{
    CompactionRequest, DeleteRangeRequest, MemberListRequest, WatchCreateRequest,
    cluster_client::ClusterClient, watch_create_request::FilterType,
};
use pentad_keyspace::Batch;
use pentad_testkit::eventually;
use tonic::transport::Channel;

use crate::support::{Served, Watching, delete, everything, put};

#[tokio::test]
async fn progress_is_current_and_follows_the_events_and_the_start() {
    let served = Served::start().await;
    for key in ["a", "a", "b"] {
        served.kv().put(put(key, "")).await.unwrap();
    }
    let from = |start_revision| WatchCreateRequest { key: "a".into(), start_revision, ..Default::default() };
    let mut watching = Watching::open(&served.channel, from(2)).await.unwrap();
    watching.ask_for_progress();
    watching.create(from(9));
    watching.ask_for_progress();
    watching.create(from(0));
    for expected in [(0, true, 4), (0, false, 2), (0, false, 3), (-1, false, 4), (1, true, 4), (2, true, 4)] {
        let response = watching.next().await.unwrap();
        assert_eq!((response.watch_id, response.created, response.header.unwrap().revision), expected);
    }
    served.node.shutdown().await;
}

#[tokio::test]
async fn a_large_revision_comes_in_fragments() {
    let served = Served::start().await;
    for key in ["a", "b", "c"] {
        served.kv().put(put(key, &"x".repeat(700_000))).await.unwrap();
    }
    served.kv().delete_range(DeleteRangeRequest { range_end: "d".into(), ..delete("a") }).await.unwrap();
    let request = WatchCreateRequest { start_revision: 5, fragment: true, ..everything() };
    let mut watching = Watching::open(&served.channel, request).await.unwrap();
    for expected in [(0, false), (2, true), (1, false)] {
        let response = watching.next().await.unwrap();
        assert_eq!((response.events.len(), response.fragment), expected);
    }
    served.node.shutdown().await;
}

/// The node reads a large commit in parts, and sent each part of a range delete as a complete response. A
/// client that resumed after the first response lost the other deletes.
#[tokio::test]
async fn only_the_last_response_of_a_revision_is_complete() {
    let served = Served::start().await;
    let put_all = |batch: &mut Batch, prefix: &str| {
        for number in 0..5_000 {
            batch.put(format!("{prefix}{number:0400}"), "");
        }
    };
    let mut batch = Batch::new();
    put_all(&mut batch, "old");
    served.node.keyspace().commit(batch).await.unwrap();
    // Revision 3 has three parts, and the last part has only puts.
    let mut batch = Batch::new();
    batch.delete_prefix("old");
    put_all(&mut batch, "new");
    served.node.keyspace().commit(batch).await.unwrap();
    served.kv().delete_range(delete(&format!("new{:0400}", 0))).await.unwrap();

    for (fragment, expected) in [(false, vec![false]), (true, vec![true, false])] {
        let filters = vec![FilterType::Noput.into()];
        let request =
            WatchCreateRequest { start_revision: 3, prev_kv: false, fragment, filters, ..everything() };
        let mut watching = Watching::open(&served.channel, request).await.unwrap();
        assert!(watching.next().await.unwrap().created);
        let mut events = 0;
        for is_fragment in expected {
            let response = watching.next().await.unwrap();
            assert_eq!((response.header.unwrap().revision, response.fragment), (3, is_fragment));
            events += response.events.len();
        }
        assert_eq!(events, 5_000);
        let next = watching.next().await.unwrap();
        assert_eq!((next.header.unwrap().revision, next.events.len()), (4, 1));
    }
    served.node.shutdown().await;
}

#[tokio::test]
async fn a_node_without_a_majority_ends_the_streams_that_require_a_leader() {
    let nodes = Served::three().await;
    let urls = async || {
        let list =
            ClusterClient::new(nodes[2].channel.clone()).member_list(MemberListRequest::default()).await;
        Vec::from_iter(list.unwrap().into_inner().members.into_iter().flat_map(|member| member.client_ur_ls))
    };
    let mut watching = Watching::open_with_leader(&nodes[2].channel, everything()).await.unwrap();
    assert!(watching.next().await.unwrap().created);
    let expected = Vec::from_iter(nodes.iter().map(|served| format!("http://{}", served.address)));
    eventually("all members are listed", async || urls().await == expected).await;
    nodes[1].node.shutdown().await;
    nodes[0].node.shutdown().await;
    assert_eq!(watching.next().await.unwrap_err().message(), "etcdserver: no leader");
    assert!(Watching::open_with_leader(&nodes[2].channel, everything()).await.is_err());
    assert_eq!(urls().await, expected);
    assert_eq!(crate::gateway::http(&nodes[2].address, "GET /health", "", "").0, 503);
    nodes[2].node.shutdown().await;
}

/// A watch of a revision that its node did not have yet read the log from the node's present. A compaction
/// between the two cancelled it, for example while a restarted node caught up.
#[tokio::test]
async fn a_compaction_before_its_start_does_not_cancel_a_watch() {
    let served = Served::start().await;
    let unread = Channel::from_shared(format!("http://{}", served.address)).unwrap();
    let unread = unread.initial_stream_window_size(16_384).connect().await.unwrap();
    let future = WatchCreateRequest { start_revision: 6, ..everything() };
    let mut watching = Watching::open(&unread, future).await.unwrap();
    assert!(watching.next().await.unwrap().created);
    // The events of these watches fill the stream, so that the first watch falls behind.
    for _ in 0..100 {
        watching.create(WatchCreateRequest { key: "long".into(), ..Default::default() });
        assert!(watching.next().await.unwrap().created);
    }
    served.kv().put(put("long", &"x".repeat(40_000))).await.unwrap();
    for _ in 3..=6 {
        served.kv().put(put("short", "")).await.unwrap();
    }
    served.kv().compact(CompactionRequest { revision: 5, physical: false }).await.unwrap();
    let mut response = watching.next().await.unwrap();
    while response.watch_id != 0 {
        response = watching.next().await.unwrap();
    }
    assert_eq!((response.canceled, response.events.len()), (false, 1), "{response:?}");
    served.node.shutdown().await;
}

/// A watch that is far behind reads on another thread. The progress report must still follow its events.
#[tokio::test]
async fn f35_progress_waits_for_a_watch_that_catches_up() {
    let served = Served::start().await;
    for key in ["a", "b", "a", "b"] {
        served.kv().put(put(key, &"x".repeat(100_000))).await.unwrap();
    }
    let request = WatchCreateRequest { key: "a".into(), start_revision: 2, ..Default::default() };
    let mut watching = Watching::open(&served.channel, request).await.unwrap();
    watching.ask_for_progress();
    for expected in [(0, 5), (0, 2), (0, 4), (-1, 5)] {
        let response = watching.next().await.unwrap();
        assert_eq!((response.watch_id, response.header.unwrap().revision), expected);
    }
    served.kv().put(put("a", "")).await.unwrap();
    assert_eq!(watching.next().await.unwrap().events.len(), 1);
    served.node.shutdown().await;
}
