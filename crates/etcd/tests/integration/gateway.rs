//! JSON over HTTP, and long answers in both encodings.

use std::io::Write as _;
use std::net::TcpStream;

use pentad_etcd::wire::RangeRequest;
use pentad_testkit::PATIENCE;
use serde_json::Value;

use crate::real_etcd::RealEtcd;
use crate::support::{Served, prefix, put};

/// The status and the body of a response. A stream of several messages, or of none, becomes an array.
pub(crate) fn http(address: &str, line: &str, headers: &str, body: &str) -> (u16, Value) {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let request = format!("{line} HTTP/1.0\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();
    let response = std::io::read_to_string(stream).unwrap();
    let body = serde_json::Deserializer::from_str(response.split_once("\r\n\r\n").unwrap().1);
    let mut values: Vec<Value> = body.into_iter().map(Result::unwrap).collect();
    (response[9..12].parse().unwrap(), if values.len() == 1 { values.remove(0) } else { values.into() })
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

/// The gateway took plain text for base64 and a misspelled enum for its default, and refused wrapped base64.
#[tokio::test]
async fn the_gateway_answers_like_etcd() {
    let Some(etcd) = RealEtcd::start("the_gateway_answers_like_etcd").await else { return };
    let served = Served::start().await;
    for request in include_str!("gateway_requests.txt").lines() {
        let (path, body) = request.split_once(' ').unwrap_or((request, ""));
        let [theirs, ours] = [&etcd.address, &served.address].map(|address| {
            let (status, value) = http(address, &format!("POST /v3/{path}"), "", body);
            let is_malformed = value["message"].as_str().is_some_and(|text| !text.starts_with("etcdserver:"));
            match status {
                // The parsers word their errors differently, and etcd answers 500 in a stream.
                400 | 500 if is_malformed => (400, Value::Null),
                // The status for a failed precondition depends on the build of etcd.
                412 => (400, value),
                _ => (status, without_headers(value)),
            }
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
        ("GET /v3/kv/put", "", valid, 405),
        ("POST /v3/kv/txn", "", r#"{"compare": [{"key": "YQ==", "result": 9}]}"#, 400),
        ("POST /v3/kv/txn", "", r#"{"compare": [{"key": "YQ==", "version": 1, "lease": 2}]}"#, 400),
        ("POST /v3/lease/keepalive", "", r#"{"ID": 1} {"ID": "x"}"#, 400),
        ("POST /v3/maintenance/alarm", "", r#"{"action": "ACTIVATE"}"#, 501),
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
