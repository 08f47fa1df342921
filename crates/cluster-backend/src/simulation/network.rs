//! Carries gRPC calls between simulated machines, in place of HTTP/2 and TCP. Nodes use it through `Channel`.
//!
//! 1. `call` makes two pipes, one for the request and one for the response.
//! 2. A task on the calling machine sends the request as packets: the headers, each frame, and an end mark.
//! 3. A task on the called machine passes the request to the node's gRPC service, and sends the response back
//!    in the same way (`answer`).
//! 4. The receiver of each pipe applies the latency, the cuts and the losses of its link (`travel`).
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

/// The network duplicates only these calls of Raft itself, which has to tolerate duplicates. Clients repeat
/// their writes themselves.
const DUPLICABLE_METHODS: [&str; 4] = ["/Append", "/Vote", "/PreVote", "/TransferLeader"];
/// A real connection notices a dead link within this time.
const KEEPALIVE_NS: u64 = 5_000 * MS;
/// How often a waiting message checks that its link is still narrow.
const NARROW_STEP_NS: u64 = 1_000 * MS;

/// The present faults of the network.
#[derive(Default)]
pub(super) struct Links {
    /// The sender and the receiver of each link that carries nothing.
    pub(super) cut: BTreeSet<(usize, usize)>,
    /// A time that every message takes in addition.
    pub(super) delay_ns: u64,
    /// How many of 1,000 messages are lost.
    pub(super) lost_per_mille: u64,
    /// How many of 1,000 messages take up to a second.
    pub(super) late_per_mille: u64,
    /// How many of 1,000 calls of Raft arrive twice.
    pub(super) duplicated_per_mille: u64,
    /// The links of limited speed, by their receivers.
    pub(super) narrow: BTreeMap<usize, NarrowLink>,
}

/// A link of limited speed into one machine. Calls do not share that speed, so small messages pass a long
/// transfer.
pub(super) struct NarrowLink {
    pub(super) bytes_per_ms: u64,
    /// The bytes that the link has carried so far, for the assertions of scripts.
    pub(super) carried_bytes: u64,
}

/// A connection to a node. Unit tests outside a simulation use the real network.
#[derive(Clone, Debug)]
pub(crate) enum Channel {
    Real(real::Channel),
    /// Has the address of the called machine.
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

/// Makes one call from the machine `from` to the machine `to`. Returns when the headers of the response
/// arrive.
async fn call(from: usize, to: usize, request: Request<Body>) -> Result<Response<Body>, BoxError> {
    if cluster().process(to).node().is_none() {
        pass(latency_ns()).await;
        return Err(ConnectError("connection refused".into()).into());
    }
    let (request_out, request_in) = pipe(from, to);
    let (response_out, mut response_in) = pipe(to, from);
    let (parts, body) = request.into_parts();
    spawn_in(&cluster().process(to), answer(parts.uri.clone(), request_in, response_out));

    let (drop_signal, response_dropped) = oneshot::channel();
    response_in.drop_signal = Some(drop_signal);
    spawn_here(send_request(parts.uri, parts.headers, body, request_out, response_dropped));

    let (headers, body) = response_in.receive().await?;
    let mut response = Response::new(body);
    *response.headers_mut() = headers;
    Ok(response)
}

/// Sends a request until its end, or until the caller drops the response. May deliver its first message
/// twice.
async fn send_request(
    uri: Uri,
    headers: HeaderMap,
    body: Body,
    request_out: Sender,
    response_dropped: oneshot::Receiver<()>,
) {
    let (_, to) = request_out.link;
    let mut may_duplicate = DUPLICABLE_METHODS.iter().any(|name| uri.path().ends_with(name));
    let on_data = |bytes: &Bytes| {
        if !may_duplicate {
            return;
        }
        may_duplicate = false;
        if chance(cluster().links.borrow().duplicated_per_mille) {
            spawn_in(&cluster().process(to), duplicate(uri.clone(), bytes.clone()));
        }
    };
    select(response_dropped, pin!(request_out.send(headers, body, on_data))).await;
}

/// Serves one call on the called machine.
async fn answer(uri: Uri, request_in: Receiver, response_out: Sender) {
    let (Ok((headers, body)), Some(node)) = (request_in.receive().await, here().node()) else { return };
    let mut request = Request::new(body);
    *request.uri_mut() = uri;
    *request.headers_mut() = headers;
    let answering = async {
        let (parts, body) = answer_cluster(owner(node), request).await.into_parts();
        response_out.send(parts.headers, body, |_| ()).await;
    };
    // When the caller drops the response, the node learns of it one latency later, and stops its work.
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

/// Draws the time that one message takes. It is at least 0.1 ms.
pub(super) fn latency_ns() -> u64 {
    let cluster = cluster();
    let is_late = chance(cluster.links.borrow().late_per_mille);
    let delay_ns = cluster.links.borrow().delay_ns;
    let jitter_ns_max = if is_late { 1_000 * MS } else { cluster.plan.network_latency_ns };
    MS / 10 + delay_ns + below(jitter_ns_max)
}

/// A part of a request or a response. A pipe carries `Headers`, any number of frames, and `End`.
enum Packet {
    Headers(HeaderMap),
    Frame(Frame<Bytes>),
    End,
}

/// The sending end of a pipe. Each packet carries the time at which it left.
struct Sender {
    packets: mpsc::UnboundedSender<(u64, Packet)>,
    /// The sending and the receiving machine.
    link: (usize, usize),
}

/// The receiving end of a pipe.
struct Receiver {
    packets: mpsc::UnboundedReceiver<(u64, Packet)>,
    /// The sending and the receiving machine.
    link: (usize, usize),
    /// The time at which the previous packet left.
    previous_sent_ns: u64,
    /// Set for a response. Nothing is sent on it: its drop stops the task that sends the request.
    drop_signal: Option<oneshot::Sender<()>>,
}

fn pipe(from: usize, to: usize) -> (Sender, Receiver) {
    let (sender, packets) = mpsc::unbounded_channel();
    (
        Sender { packets: sender, link: (from, to) },
        Receiver { packets, link: (from, to), previous_sent_ns: 0, drop_signal: None },
    )
}

impl Sender {
    /// Sends the headers and the body, until the receiver is dropped. Shows each frame of data to `on_data`.
    async fn send(&self, headers: HeaderMap, mut body: Body, mut on_data: impl FnMut(&Bytes)) {
        let mut packet = Packet::Headers(headers);
        while self.packets.send((time_ns(), packet)).is_ok() {
            packet = match body.frame().await {
                Some(Ok(frame)) => {
                    if let Some(bytes) = frame.data_ref() {
                        fingerprint(crc32fast::hash(bytes));
                        on_data(bytes);
                        self.carry(bytes.len() as u64).await;
                    }
                    Packet::Frame(frame)
                }
                // The receiver gets no end mark, and so sees a reset.
                Some(Err(_)) => return,
                None => {
                    drop(self.packets.send((time_ns(), Packet::End)));
                    return;
                }
            };
        }
    }

    /// Waits until a narrow link has carried some bytes, as flow control makes a real sender do.
    async fn carry(&self, bytes: u64) {
        let (_, receiver) = self.link;
        let mut left_ns = match cluster().links.borrow_mut().narrow.get_mut(&receiver) {
            Some(link) => {
                link.carried_bytes += bytes;
                bytes * MS / link.bytes_per_ms
            }
            None => return,
        };
        // A long message must not stay slow after the fault has ended.
        while left_ns > 0 && cluster().links.borrow().narrow.contains_key(&receiver) {
            let step_ns = left_ns.min(NARROW_STEP_NS);
            pass(step_ns).await;
            left_ns -= step_ns;
        }
    }
}

impl Receiver {
    /// Waits for the headers. Returns them with a body that yields the frames as they arrive.
    async fn receive(mut self) -> Result<(HeaderMap, Body), Status> {
        let Packet::Headers(headers) = self.next().await? else { unreachable!("the headers come first") };
        let frames = stream::try_unfold(self, |mut receiver| async move {
            Ok::<_, Status>(match receiver.next().await? {
                Packet::Frame(frame) => Some((frame, receiver)),
                Packet::Headers(_) | Packet::End => None,
            })
        });
        Ok((headers, Body::new(StreamBody::new(frames))))
    }

    /// Waits until the next packet has arrived.
    async fn next(&mut self) -> Result<Packet, Status> {
        // If the sender is gone, there is no packet. The reset then leaves now, and travels like a packet.
        let (sent_ns, packet) = self.packets.recv().await.unzip();
        let sent_ns = sent_ns.unwrap_or_else(time_ns);
        // Packets that left together arrive together.
        if self.previous_sent_ns != sent_ns {
            self.previous_sent_ns = sent_ns;
            travel(self.link, sent_ns).await?;
        }
        packet.ok_or_else(connection_reset)
    }
}

/// Waits until a packet that left at `sent_ns` has crossed `link`. Fails if the packet is lost, or if the
/// link stays cut for too long.
async fn travel(link: (usize, usize), sent_ns: u64) -> Result<(), Status> {
    let arrival_ns = sent_ns + latency_ns();
    pass(arrival_ns.saturating_sub(time_ns())).await;

    let give_up_ns = time_ns() + below(KEEPALIVE_NS);
    while cluster().links.borrow().cut.contains(&link) {
        if time_ns() > give_up_ns {
            return Err(connection_reset());
        }
        pass(below(400 * MS)).await;
    }

    if chance(cluster().links.borrow().lost_per_mille) {
        count("lost messages");
        return Err(connection_reset());
    }
    Ok(())
}

fn connection_reset() -> Status {
    Status::unavailable("connection reset")
}

/// A client of the node that may do everything.
pub(super) fn owner(raft: std::sync::Arc<RaftBackend>) -> Guest {
    Guest::owner(raft.node.host.clone(), raft)
}
