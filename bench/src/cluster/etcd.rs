//! Three nodes of etcd in three processes, where the program is found; with the few messages of its protocol that it takes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response};
use tonic_prost::ProstCodec;

use super::load::{self, Load, Loaded, Operation, check, failed};
use super::program::{Program, free_ports};
use crate::error::{Error, Result};

const START_MAX: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq, prost::Message)]
struct PutRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    rows: Vec<Row>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct Row {
    #[prost(bytes = "bytes", tag = "5")]
    value: Bytes,
}

/// Of what is not looked at.
#[derive(Clone, PartialEq, prost::Message)]
struct Nothing {}

#[derive(Clone, PartialEq, prost::Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

/// Where the program is, and its version.
pub(super) fn find() -> Option<(PathBuf, String)> {
    let path = std::env::split_paths(&std::env::var_os("PATH")?)
        .map(|directory| directory.join("etcd"))
        .find(|path| path.is_file())?;
    let output = Command::new(&path).arg("--version").output().ok()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let version = text.lines().find_map(|line| line.strip_prefix("etcd Version: "))?.to_owned();
    Some((path, version))
}

pub(super) struct Etcd {
    /// The processes end with this handle.
    _nodes: Vec<Program>,
    leader: Channel,
}

impl Etcd {
    /// Starts three nodes in `directory`, waits until one leads, and writes every key once.
    pub(super) async fn start(program: &Path, directory: &Path) -> Result<Self> {
        let ports = free_ports(6)?;
        let peer = |number: usize| format!("http://127.0.0.1:{}", ports[number]);
        let client = |number: usize| format!("127.0.0.1:{}", ports[3 + number]);
        let all: Vec<String> = (0..3).map(|number| format!("node-{number}={}", peer(number))).collect();
        let mut nodes = Vec::new();
        for number in 0..3 {
            let place = directory.join(format!("etcd-{number}"));
            let place = place.to_str().ok_or_else(|| failed("start")("the directory is not UTF-8"))?;
            let (url, name) = (format!("http://{}", client(number)), format!("node-{number}"));
            nodes.push(Program::start(
                program,
                &[
                    &["--name", &name][..],
                    &["--data-dir", place],
                    &["--listen-peer-urls", &peer(number)],
                    &["--initial-advertise-peer-urls", &peer(number)],
                    &["--listen-client-urls", &url],
                    &["--advertise-client-urls", &url],
                    &["--initial-cluster", &all.join(",")],
                    &["--logger", "zap", "--log-level", "error"],
                ]
                .concat(),
            )?);
        }
        let addresses: Vec<String> = (0..3).map(client).collect();
        let etcd = Self { _nodes: nodes, leader: leader(&addresses).await? };
        load::fill(etcd.asking(Operation::Put, load::VALUE_BYTES)).await?;
        Ok(etcd)
    }

    /// Connects to another server of etcd's protocol, which leads.
    pub(super) async fn connect(address: &str) -> Result<Self> {
        Ok(Self { _nodes: Vec::new(), leader: leader(&[address.to_owned()]).await? })
    }

    fn asking(
        &self,
        operation: Operation,
        value_bytes: usize,
    ) -> impl Fn([u8; 8]) -> std::pin::Pin<Box<dyn Future<Output = Result<()>> + Send>> + Clone + Send + 'static
    {
        let leader = self.leader.clone();
        let value = load::value(value_bytes);
        move |key| Box::pin(ask(leader.clone(), operation, Bytes::copy_from_slice(&key), value.clone()))
    }

    pub(super) async fn over_the_wire(&self, load: Load) -> Result<Loaded> {
        load::drive(load, self.asking(load.operation, load.value_bytes)).await
    }
}

async fn ask(leader: Channel, operation: Operation, key: Bytes, value: Bytes) -> Result<()> {
    // Pentad's increments and swaps compete with etcd's cheapest write.
    if matches!(operation, Operation::Put | Operation::Increment | Operation::Swap) {
        let put = PutRequest { key, value };
        let _nothing: Nothing = unary(leader, "/etcdserverpb.KV/Put", put).await?;
        return Ok(());
    }
    let answer: RangeResponse = unary(leader, "/etcdserverpb.KV/Range", RangeRequest { key }).await?;
    check(answer.rows.first().map(|row| &row.value[..]))
}

/// A connection to the leader, once all nodes answer.
async fn leader(addresses: &[String]) -> Result<Channel> {
    let until = Instant::now() + START_MAX;
    loop {
        let found = look(addresses).await;
        match found {
            Ok(Some(leader)) => return Ok(leader),
            Err(error) if Instant::now() > until => return Err(error),
            _ if Instant::now() > until => return Err(failed("make a cluster of etcd")("nobody leads")),
            _ => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn look(addresses: &[String]) -> Result<Option<Channel>> {
    let mut leader = None;
    for address in addresses {
        let channel = channel(address).await?;
        let status: StatusResponse =
            unary(channel.clone(), "/etcdserverpb.Maintenance/Status", Nothing {}).await?;
        if status.leader != 0 && status.header.is_some_and(|header| header.member_id == status.leader) {
            leader = Some(channel);
        }
    }
    Ok(leader)
}

async fn channel(address: &str) -> Result<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).map_err(failed("connect"))?;
    endpoint.tcp_nodelay(true).connect().await.map_err(failed("connect"))
}

async fn unary<Q, A>(channel: Channel, path: &'static str, question: Q) -> Result<A>
where
    Q: prost::Message + Send + Sync + 'static,
    A: prost::Message + Default + Send + Sync + 'static,
{
    let mut grpc = tonic::client::Grpc::new(channel);
    grpc.ready().await.map_err(failed("call"))?;
    let codec = ProstCodec::<Q, A>::default();
    let answer = grpc.unary(Request::new(question), PathAndQuery::from_static(path), codec).await;
    answer.map(Response::into_inner).map_err(|status| Error::Engine {
        engine: "gRPC",
        doing: path,
        reason: status.to_string(),
    })
}
