//! Sends the same random calls to a real etcd, if one is installed. Every response must be equal, revisions
//! included.

use pentad_etcd::wire::compare::{CompareResult, CompareTarget, TargetUnion};
use pentad_etcd::wire::kv_client::KvClient;
use pentad_etcd::wire::range_request::{SortOrder, SortTarget};
use pentad_etcd::wire::request_op::Request;
use pentad_etcd::wire::response_op::Response;
use pentad_etcd::wire::{
    CompactionRequest, Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader,
    TxnRequest, TxnResponse, WatchCreateRequest,
};
use pentad_testkit::Random;
use tonic::transport::Channel;

use crate::real_etcd::RealEtcd;
use crate::support::{Served, Watching, delete, end_of, everything, get, put};

/// Random requests.
pub(crate) struct Requests(pub(crate) Random);

impl Requests {
    fn is(&mut self, one_in: usize) -> bool {
        self.0.index(one_in) == 0
    }

    fn number(&mut self, end: usize) -> i64 {
        i64::try_from(self.0.index(end)).unwrap()
    }

    pub(crate) fn key(&mut self) -> &'static str {
        ["a/1", "a/2", "a/3", "b", "c"][self.0.index(5)]
    }

    fn put(&mut self) -> PutRequest {
        let (key, value) = (self.key(), ["x", "y", "", "long value"][self.0.index(4)]);
        let ignore_value = self.is(10);
        PutRequest {
            prev_kv: self.is(3),
            ignore_value,
            ..put(key, if ignore_value && !self.is(8) { "" } else { value })
        }
    }

    fn delete(&mut self) -> DeleteRangeRequest {
        let range_end = if self.is(3) { end_of("a/") } else { bytes::Bytes::new() };
        let key = if range_end.is_empty() { self.key() } else { "a/" };
        DeleteRangeRequest { range_end, prev_kv: self.is(2), ..delete(key) }
    }

    fn range(&mut self, now: i64) -> RangeRequest {
        let mut request = get(self.key());
        match self.0.index(4) {
            0 => (request.key, request.range_end) = ("a/".into(), end_of("a/")),
            1 => (request.key, request.range_end) = (vec![0].into(), vec![0].into()),
            _ => {}
        }
        if self.is(3) {
            request.limit = self.number(4);
        }
        if self.is(4) {
            request.revision = (now - self.number(20)).max(0) + self.number(2);
        }
        if self.is(3) {
            let targets = [
                SortTarget::Key,
                SortTarget::Version,
                SortTarget::Create,
                SortTarget::Mod,
                SortTarget::Value,
            ];
            request.sort_target = targets[self.0.index(5)].into();
            request.sort_order = [SortOrder::Ascend, SortOrder::Descend][self.0.index(2)].into();
        }
        request.keys_only = self.is(5);
        request.min_mod_revision = if self.is(6) { (now - 3).max(0) } else { 0 };
        request.count_only = self.is(6);
        request
    }

    fn compare(&mut self, now: i64) -> Compare {
        let (target, union) = match self.0.index(4) {
            0 => (CompareTarget::Version, TargetUnion::Version(self.number(4))),
            1 => (CompareTarget::Create, TargetUnion::CreateRevision((now - self.number(9)).max(0))),
            2 => (CompareTarget::Mod, TargetUnion::ModRevision((now - self.number(9)).max(0))),
            _ => (CompareTarget::Value, TargetUnion::Value("x".into())),
        };
        let results =
            [CompareResult::Equal, CompareResult::NotEqual, CompareResult::Greater, CompareResult::Less];
        let (key, range_end) =
            if self.is(4) { ("a/", end_of("a/")) } else { (self.key(), bytes::Bytes::new()) };
        Compare {
            result: results[self.0.index(4)].into(),
            target: target.into(),
            key: key.into(),
            target_union: Some(union),
            range_end,
        }
    }

    fn branch(&mut self, now: i64) -> Vec<RequestOp> {
        let count = self.0.index(4);
        let operation = |random: &mut Self| match random.0.index(6) {
            0 | 1 => Request::RequestPut(random.put()),
            2 => Request::RequestDeleteRange(random.delete()),
            3 => Request::RequestTxn(random.transaction(now)),
            _ => Request::RequestRange(random.range(now)),
        };
        (0..count).map(|_| RequestOp { request: Some(operation(self)) }).collect()
    }

    fn transaction(&mut self, now: i64) -> TxnRequest {
        let compares = self.0.index(3);
        TxnRequest {
            compare: (0..compares).map(|_| self.compare(now)).collect(),
            success: self.branch(now),
            failure: self.branch(now),
        }
    }
}

/// Each server reports its own cluster and member ids.
fn plain(header: &mut Option<ResponseHeader>) {
    *header =
        header.take().map(|header| ResponseHeader { revision: header.revision, ..ResponseHeader::default() });
}

/// The headers of answers within a transaction say nothing that the outer one does not.
fn plain_transaction(response: &mut TxnResponse) {
    plain(&mut response.header);
    for operation in &mut response.responses {
        match &mut operation.response {
            Some(Response::ResponseRange(range)) => range.header = None,
            Some(Response::ResponsePut(put)) => put.header = None,
            Some(Response::ResponseDeleteRange(delete)) => delete.header = None,
            Some(Response::ResponseTxn(inner)) => {
                plain_transaction(inner);
                inner.header = None;
            }
            None => {}
        }
    }
}

/// One call, and its answer as text.
async fn ask(kv: &mut KvClient<Channel>, call: &Request) -> String {
    let text = |answer: Result<String, tonic::Status>| {
        answer.unwrap_or_else(|status| format!("{:?}: {}", status.code(), status.message()))
    };
    match call.clone() {
        Request::RequestRange(range) => text(kv.range(range).await.map(|response| {
            let mut response = response.into_inner();
            plain(&mut response.header);
            format!("{response:?}")
        })),
        Request::RequestPut(put) => text(kv.put(put).await.map(|response| {
            let mut response = response.into_inner();
            plain(&mut response.header);
            format!("{response:?}")
        })),
        Request::RequestDeleteRange(delete) => text(kv.delete_range(delete).await.map(|response| {
            let mut response = response.into_inner();
            plain(&mut response.header);
            format!("{response:?}")
        })),
        Request::RequestTxn(transaction) => text(kv.txn(transaction).await.map(|response| {
            let mut response = response.into_inner();
            plain_transaction(&mut response);
            format!("{response:?}")
        })),
    }
}

#[tokio::test]
async fn answers_are_those_of_etcd() {
    let Some(etcd) = RealEtcd::start("answers_are_those_of_etcd").await else { return };
    let served = Served::start().await;
    let (mut theirs, mut ours) = (KvClient::new(etcd.channel.clone()), served.kv());
    let mut random = Requests(Random::new(11));
    for round in 0..4_000 {
        let now = theirs.range(get("a")).await.unwrap().into_inner().header.unwrap().revision;
        let call = match random.0.index(5) {
            0 | 1 => Request::RequestPut(random.put()),
            2 => Request::RequestDeleteRange(random.delete()),
            3 => Request::RequestRange(random.range(now)),
            _ => Request::RequestTxn(random.transaction(now)),
        };
        let (expected, found) = (ask(&mut theirs, &call).await, ask(&mut ours, &call).await);
        assert_eq!(found, expected, "call {round}, at revision {now}: {call:#?}");
    }
    let last = theirs.put(put("a/last", "")).await.unwrap().into_inner().header.unwrap().revision;
    ours.put(put("a/last", "")).await.unwrap();
    for revision in last - 60..last - 56 {
        for kv in [&mut theirs, &mut ours] {
            kv.compact(CompactionRequest { revision, physical: false }).await.unwrap();
        }
        let all = WatchCreateRequest { start_revision: revision + 1, ..everything() };
        for request in [
            // etcd 3.4 loses the deletes of the compacted revision.
            WatchCreateRequest { start_revision: revision, filters: vec![1], ..all.clone() },
            WatchCreateRequest { start_revision: revision - 1, ..all.clone() },
            WatchCreateRequest { key: "a/2".into(), range_end: "c".into(), prev_kv: false, ..all.clone() },
            WatchCreateRequest { key: "c".into(), range_end: "a".into(), ..all.clone() },
            all,
        ] {
            assert_eq!(
                watch(&served.channel, &request).await,
                watch(&etcd.channel, &request).await,
                "{request:?}"
            );
        }
    }
    served.node.shutdown().await;
}

/// The events of a watch up to the key `a/last`, or its cancellation.
async fn watch(channel: &Channel, request: &WatchCreateRequest) -> Vec<String> {
    let (mut watching, mut lines) =
        (Watching::open(channel, request.clone()).await.unwrap(), Vec::<String>::new());
    while !lines.last().is_some_and(|line| line.contains("a/last")) {
        let mut response = watching.next().await.unwrap();
        if response.canceled {
            response.header = None;
            return vec![format!("{response:?}")];
        }
        lines.extend(response.events.iter().map(|event| format!("{event:?}")));
    }
    lines
}
