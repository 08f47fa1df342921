//! Tests of the status page: its statements, and the escaping of text.

use std::time::SystemTime;

use pentad_protocol::wire;

use super::*;
use crate::telemetry::{Event, Process};

/// Text that would run as a script if the page did not escape it.
const EVIL: &str = "<script>alert(1)</script>";

/// The page of node 1 in a cluster of three that accepts writes. Node 3 does not answer. The other two have
/// applied 1,000 of 3,500 entries. The addresses, the versions and the only event contain `EVIL`.
fn data() -> PageData {
    let member = |id: u32| Member {
        member: wire::Member {
            id,
            address: format!("{EVIL}:{id}"),
            role: Role::Follower.into(),
            ..Default::default()
        },
        status: (id != 3).then(|| wire::StatusResponse { applied_index: Some(1_000), ..Default::default() }),
        health: wire::MemberHealth { version: EVIL.into(), ..Default::default() },
    };
    PageData {
        now: SystemTime::UNIX_EPOCH,
        me: wire::NodeIdentity { node_id: 1, address: EVIL.into(), ..Default::default() },
        place: Place::Cluster,
        writability: wire::Writability { is_writable: true, ..Default::default() },
        members: (1..=3).map(member).collect(),
        differing: Vec::new(),
        highest_log_index: 3_500,
        applied_per_second: 0.0,
        calls: Vec::new(),
        stats: None,
        size: None,
        disk_free_bytes: None,
        disk_kept_bytes: None,
        backup: None,
        process: Process::default(),
        events: vec![Event { at: SystemTime::UNIX_EPOCH, severity: Severity::Warning, text: EVIL.into() }],
    }
}

/// The cluster of `data`, which accepts no writes for the reason `why`.
fn refusing(why: &str) -> PageData {
    PageData { writability: wire::Writability { why_not: why.into(), ..Default::default() }, ..data() }
}

#[test]
fn f24_texts_of_others_are_no_markup() {
    let page = render(&refusing(EVIL), "abc");
    assert!(!page.contains(EVIL) && page.contains("&lt;script&gt;alert(1)"), "{page}");

    // The only script is that of the page itself. It carries the nonce, and so does the style.
    assert_eq!(page.matches("<script").count(), 1, "its own");
    assert!(page.contains("<script nonce=\"abc\">") && page.contains("<style nonce=\"abc\">"));
}

/// The page of a directory or of a bucket names that place, and does not speak of a cluster.
#[test]
fn f36_the_page_names_the_place_that_it_serves() {
    let page =
        render(&PageData { place: Place::Directory("/data/<a>".into()), ..refusing("it is full") }, "");
    assert!(page.contains("The directory /data/&lt;a&gt; accepts no writes.</strong> It is full."), "{page}");

    let page = render(&PageData { place: Place::Bucket("s3://b/p".into()), ..data() }, "");
    assert!(page.contains("<title>s3://b/p: accepts writes<") && !page.contains("The cluster"), "{page}");
}

#[test]
fn the_page_marks_a_replica_that_differs() {
    let page = render(&data(), "");
    assert!(!page.contains("differs from the other"));

    let page = render(&PageData { differing: vec![2], ..data() }, "");
    assert_eq!(page.matches("<td>differs from the other replicas").count(), 1, "{page}");
}

#[test]
fn f28_the_page_shows_the_version_and_the_problem_of_a_member() {
    let mut data = data();
    data.members[1].health = wire::MemberHealth {
        version: "7.8.9".into(),
        problem: "lags 12 s behind".into(),
        ..Default::default()
    };
    let page = render(&data, "");
    assert!(page.contains("<td>lags 12 s behind<td") && page.contains("<td>7.8.9</tr>"), "{page}");
}

#[test]
fn the_page_says_first_whether_the_cluster_accepts_writes() {
    let page = render(&data(), "");
    assert!(
        page.contains("The cluster accepts writes.")
            && page.contains("<title>node 1: accepts writes</title>")
    );
    // Node 3 is silent, and the other two are 3,500 - 1,000 entries behind.
    assert!(page.contains("does not answer<td") && page.contains(">2,500<"), "{page}");

    // A refusal is followed by its reason.
    let page = render(&refusing("it has no leader"), "");
    assert!(page.contains("The cluster accepts no writes.</strong> It has no leader.</p>"), "{page}");

    // A cluster that accepts writes may still have a warning.
    let mut warned = data();
    warned.writability.warning = "no answer from node 3".into();
    assert!(render(&warned, "").contains("accepts writes.</strong> No answer from node 3.</p>"));
}
