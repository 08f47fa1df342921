//! Carries gRPC calls between simulated machines, in place of HTTP/2 and TCP.
//!
//! The frames of one call keep their order, and a loss ends the call. Different calls overtake each other. A
//! cut link holds frames back until it heals or the connection gives up.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::{BoxFuture, select};
use futures_util::{FutureExt, TryFutureExt, stream};
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use pentad_server::Guest;
use pentad_server::grpc::answer_cluster;
use tokio::sync::{mpsc, oneshot};
use tonic::body::Body;
use tonic::{ConnectError, Status};
use tower_service::Service;

use super::cluster::{cluster, machine_at};
use super::executor::{MS, below, chance, count, fingerprint, here, time_ns};
use super::tasks::{spawn_here, spawn_in};
use super::timers::pass;
use crate::backend::RaftBackend;
use crate::env::real;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The calls of Raft itself, which has to tolerate duplicates. Clients repeat their writes themselves.
const DUPLICATED: [&str; 4] = ["/Append", "/Vote", "/PreVote", "/TransferLeader"];
/// A real connection notices a dead link within this time.
const KEEPALIVE_NS: u64 = 5_000 * MS;

/// The present faults of the network.
#[derive(Default)]
pub(super) struct Links {
    /// The sender and the receiver of each link that carries nothing.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// A time that every message takes in addition.
    pub(super) delay_ns: u64,
    pub(super) lost_per_mille: u64,
    pub(super) late_per_mille: u64,
    pub(super) duplicated_per_mille: u64,
    /// The links of limited speed, by their receivers.
    pub(super) narrow: BTreeMap<usize, NarrowLink>,
}

/// The way into one machine. Each call has its whole speed, so small messages pass a long transfer.
pub(super) struct NarrowLink {
    pub(super) bytes_per_ms: u64,
    pub(super) carried_bytes: u64,
}

/// A connection to a node.
#[derive(Clone, Debug)]
pub(crate) enum Channel {
    Real(real::Channel),
    Simulated(String),
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match self {
            Self::Real(channel) => channel.poll_ready(context).map_err(Into::into),
            Self::Simulated(_) => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Self::Real(channel) => channel.call(request).err_into().boxed(),
            Self::Simulated(address) => call(here().machine, machine_at(address), request).boxed(),
        }
    }
}

async fn call(from: usize, to: usize, request: Request<Body>) -> Result<Response<Body>, BoxError> {
    if cluster().process(to).node().is_none() {
        pass(latency_ns()).await;
        return Err(ConnectError("connection refused".into()).into());
    }
    let (request_out, request_in) = pipe(from, to);
    let (response_out, mut response_in) = pipe(to, from);
    let (head, body) = request.into_parts();
    spawn_in(&cluster().process(to), answer(head.uri.clone(), request_in, response_out));
    let (interest, abandoned) = oneshot::channel();
    response_in.interest = Some(interest);
    spawn_here(async move {
        // Only the first message of a call is ever duplicated.
        let mut may_duplicate = DUPLICATED.iter().any(|name| head.uri.path().ends_with(name));
        let sent = |bytes: &Bytes| {
            if !may_duplicate {
                return;
            }
            may_duplicate = false;
            if chance(cluster().links.borrow().duplicated_per_mille) {
                spawn_in(&cluster().process(to), duplicate(head.uri.clone(), bytes.clone()));
            }
        };
        select(abandoned, pin!(request_out.send(head.headers, body, sent))).await;
    });
    let (headers, body) = response_in.receive().await?;
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    Ok(response)
}

async fn answer(uri: Uri, request_in: Receiver, response_out: Sender) {
    let (Ok((headers, body)), Some(node)) = (request_in.receive().await, here().node()) else { return };
    let mut request = Request::new(body);
    *request.uri_mut() = uri;
    *request.headers_mut() = headers;
    let answering = async {
        let (head, body) = answer_cluster(owner(node), request).await.into_parts();
        response_out.send(head.headers, body, |_| ()).await;
    };
    let cancelled = response_out.packets.closed().then(|()| pass(latency_ns()));
    select(pin!(answering), pin!(cancelled)).await;
}

/// Delivers the first message of a call again, much later. Nobody reads the response.
async fn duplicate(uri: Uri, message: Bytes) {
    pass(below(3_000 * MS)).await;
    let Some(node) = here().node() else { return };
    count("duplicated messages");
    let mut request = Request::new(Body::new(Full::new(message)));
    *request.uri_mut() = uri;
    drop(answer_cluster(owner(node), request).await.into_body().collect().await);
}

/// The time for one message.
pub(super) fn latency_ns() -> u64 {
    let cluster = cluster();
    let is_late = chance(cluster.links.borrow().late_per_mille);
    let delay_ns = cluster.links.borrow().delay_ns;
    MS / 10 + delay_ns + below(if is_late { 1_000 * MS } else { cluster.plan.network_latency_ns })
}

enum Packet {
    Head(HeaderMap),
    Frame(Frame<Bytes>),
    End,
}

/// Sends packets, each with the time at which it left.
struct Sender {
    packets: mpsc::UnboundedSender<(u64, Packet)>,
    link: (usize, usize),
}

struct Receiver {
    packets: mpsc::UnboundedReceiver<(u64, Packet)>,
    link: (usize, usize),
    /// The time at which the previous packet left.
    sent_ns: u64,
    /// The caller stops sending its request when it drops the response.
    interest: Option<oneshot::Sender<()>>,
}

fn pipe(from: usize, to: usize) -> (Sender, Receiver) {
    let (sender, packets) = mpsc::unbounded_channel();
    (
        Sender { packets: sender, link: (from, to) },
        Receiver { packets, link: (from, to), sent_ns: 0, interest: None },
    )
}

impl Sender {
    async fn send(&self, headers: HeaderMap, mut body: Body, mut sent: impl FnMut(&Bytes)) {
        let mut packet = Packet::Head(headers);
        while self.packets.send((time_ns(), packet)).is_ok() {
            packet = match body.frame().await {
                Some(Ok(frame)) => {
                    if let Some(bytes) = frame.data_ref() {
                        fingerprint(crc32fast::hash(bytes));
                        sent(bytes);
                        self.carry(bytes.len() as u64).await;
                    }
                    Packet::Frame(frame)
                }
                Some(Err(_)) => return,
                None => return drop(self.packets.send((time_ns(), Packet::End))),
            };
        }
    }

    /// Waits until a narrow link has carried some bytes, as flow control makes a real sender do.
    async fn carry(&self, bytes: u64) {
        let (_, receiver) = self.link;
        let time_ns = match cluster().links.borrow_mut().narrow.get_mut(&receiver) {
            Some(link) => {
                link.carried_bytes += bytes;
                bytes * MS / link.bytes_per_ms
            }
            None => return,
        };
        pass(time_ns).await;
    }
}

impl Receiver {
    async fn receive(mut self) -> Result<(HeaderMap, Body), Status> {
        let Packet::Head(headers) = self.next().await? else { unreachable!("the head comes first") };
        let frames = stream::try_unfold(self, |mut receiver| async move {
            Ok::<_, Status>(match receiver.next().await? {
                Packet::Frame(frame) => Some((frame, receiver)),
                Packet::Head(_) | Packet::End => None,
            })
        });
        Ok((headers, Body::new(StreamBody::new(frames))))
    }

    async fn next(&mut self) -> Result<Packet, Status> {
        let reset = || Status::unavailable("connection reset");
        let (sent_ns, packet) = self.packets.recv().await.unzip();
        let sent_ns = sent_ns.unwrap_or_else(time_ns);
        // Packets that left together arrive together.
        if self.sent_ns != sent_ns {
            self.sent_ns = sent_ns;
            pass((sent_ns + latency_ns()).saturating_sub(time_ns())).await;
            let given_up_ns = time_ns() + below(KEEPALIVE_NS);
            while cluster().links.borrow().cut.contains(&self.link) {
                if time_ns() > given_up_ns {
                    return Err(reset());
                }
                pass(below(400 * MS)).await;
            }
            if chance(cluster().links.borrow().lost_per_mille) {
                count("lost messages");
                return Err(reset());
            }
        }
        packet.ok_or_else(reset)
    }
}

/// A client of the node that may do everything.
pub(super) fn owner(raft: std::sync::Arc<RaftBackend>) -> Guest {
    Guest::owner(raft.node.host.clone(), raft)
}
