//! JSON over HTTP, and long answers in both encodings.

use std::io::Write as _;
use std::net::TcpStream;

use pentad_etcd::wire::RangeRequest;
use serde_json::Value;

use crate::real_etcd::RealEtcd;
use crate::support::{PATIENCE, Served, prefix, put};

/// The status and the body of a response.
pub(crate) fn http(address: &str, line: &str, headers: &str, body: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!("{line} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    (
        response[9..12].parse().unwrap(),
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap(),
    )
}

/// Leases take revisions only in Pentad, so the headers differ.
fn without_headers(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(name, _)| name != "header")
            .map(|(name, it)| (name, without_headers(it)))
            .collect(),
        Value::Array(parts) => parts.into_iter().map(without_headers).collect(),
        other => other,
    }
}

#[tokio::test]
async fn the_gateway_answers_like_etcd() {
    let Some(etcd) = RealEtcd::start("the_gateway_answers_like_etcd").await else { return };
    let served = Served::start().await;
    for (path, body) in [
        ("kv/put", r#"{"key": "YQ==", "value": "/+8=", "unknown": null}"#),
        ("kv/put", r#"{"key": "YQ==", "prevKv": true}"#),
        ("kv/put", ""),
        ("kv/range", r#"{"key": "AA==", "range_end": "AA==", "revision": 2, "sort_order": "DESCEND"}"#),
        ("kv/range", r#"{"key": "YQ==", "revision": "99"}"#),
        (
            "kv/txn",
            r#"{"compare": [{"key": "YQ==", "target": "MOD", "mod_revision": "3"}],
                "success": [{"request_delete_range": {"key": "YQ==", "prev_kv": true}}]}"#,
        ),
        ("lease/grant", r#"{"TTL": 600, "ID": "9007199254740993"}"#),
        ("lease/keepalive", r#"{"ID": 9007199254740993}"#),
        ("lease/leases", "{}"),
        ("kv/lease/revoke", r#"{"ID": "9007199254740993"}"#),
        ("lease/revoke", r#"{"ID": 1}"#),
        ("lease/keepalive", r#"{"ID": 1}"#),
        ("lease/timetolive", r#"{"ID": 1}"#),
    ] {
        let [theirs, ours] = [&etcd.address, &served.address].map(|address| {
            let (status, value) = http(address, &format!("POST /v3/{path}"), "", body);
            (status, without_headers(value))
        });
        assert_eq!(ours, theirs, "{path} {body}");
    }
    served.node.shutdown().await;
}

#[tokio::test]
async fn the_gateway_refuses_web_pages_and_malformed_requests() {
    let (served, valid) = (Served::start().await, r#"{"key": "YQ=="}"#);
    for (line, headers, body, status) in [
        ("POST /v3/kv/put", "Origin: null\r\n", valid, 403),
        ("GET /v3/kv/put", "", valid, 501),
        ("POST /v2/keys", "", valid, 404),
        ("POST /v3/kv/put", "", r#"{"key": "no base64"}"#, 400),
        ("POST /v3/kv/put", "", "{", 400),
        ("GET /health", "", "", 200),
    ] {
        assert_eq!(http(&served.address, line, headers, body).0, status, "{line} {body}");
    }
    assert_eq!(served.node.status().applied_sequence, 0);
    served.node.shutdown().await;
}

#[tokio::test]
async fn a_range_may_be_longer_than_any_request() {
    let (served, value) = (Served::start().await, "x".repeat(1_000_000));
    for number in 10..80 {
        served.kv().put(put(&format!("a{number}"), &value)).await.unwrap();
    }
    let mut kv = served.kv().max_decoding_message_size(usize::MAX);
    for (limit, sort_target, rows) in [(0, 0, 70), (69, 0, 69), (5, 3, 5)] {
        let found = kv.range(RangeRequest { limit, sort_target, ..prefix("a") }).await.unwrap().into_inner();
        assert_eq!((found.count, found.kvs.len(), found.more), (70, rows, limit > 0));
        assert!(found.kvs.iter().zip(2..).all(|(row, at)| row.mod_revision == at && row.value == value));
    }
    let (_, found) =
        http(&served.address, "POST /v3/kv/range", "", r#"{"key": "YQ==", "range_end": "Yg==", "limit": 3}"#);
    assert_eq!([&found["count"], &found["kvs"][2]["mod_revision"]], ["70", "4"]);
    served.node.shutdown().await;
}
