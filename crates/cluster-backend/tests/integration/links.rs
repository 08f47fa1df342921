//! Three nodes whose links can be cut one by one, in each direction separately.
//!
//! Each node listens on its own address, from 127.0.0.2 on, and also connects from it. The others reach it
//! through a proxy, which identifies them by their addresses. On a cut link the proxy forwards nothing and
//! does not close the connection, like a network that loses all packets.

use std::collections::HashSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use pentad_cluster_backend::{NodeBuilder, Timing};
use pentad_testkit::free_port;
use pentad_testkit_nodes::Cluster;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The sending and the receiving node.
type Link = (usize, usize);

/// The nodes and their links.
pub(crate) struct Linked {
    pub(crate) trio: Cluster,
    cut: watch::Sender<HashSet<Link>>,
}

fn ip_of(number: usize) -> IpAddr {
    Ipv4Addr::new(127, 0, 0, u8::try_from(number + 2).unwrap()).into()
}

impl Linked {
    pub(crate) async fn start() -> Self {
        Self::with_timing(Timing::default()).await
    }

    pub(crate) async fn with_timing(timing: Timing) -> Self {
        let cut = watch::Sender::new(HashSet::new());
        let behind_proxy = |builder: NodeBuilder, number, address: &str| {
            let (front, back) =
                (std::net::TcpListener::bind(address).unwrap(), (ip_of(number), free_port()).into());
            front.set_nonblocking(true).unwrap();
            tokio::spawn(serve(TcpListener::from_std(front).unwrap(), back, number, cut.subscribe()));
            builder.listen(back.to_string()).advertise(address).threads(2).timing(timing)
        };
        let trio = Cluster::start(3, &behind_proxy).await;
        Self { trio, cut }
    }

    pub(crate) fn cut(&self, links: &[Link]) {
        self.cut.send_modify(|cut| cut.extend(links));
    }

    /// Restores all links. Delayed data arrives.
    pub(crate) fn heal(&self) {
        self.cut.send_modify(HashSet::clear);
    }
}

async fn serve(front: TcpListener, back: SocketAddr, to: usize, cut: watch::Receiver<HashSet<Link>>) {
    loop {
        let (incoming, peer) = front.accept().await.unwrap();
        let from =
            (0..3).find(|number| ip_of(*number) == peer.ip()).expect("a node speaks from its own address");
        let cut = cut.clone();
        tokio::spawn(async move {
            let Ok(outgoing) = TcpStream::connect(back).await else { return };
            let (asks, answers) = incoming.into_split();
            let (reader, writer) = outgoing.into_split();
            tokio::join!(pump(asks, writer, (from, to), cut.clone()), pump(reader, answers, (from, to), cut));
        });
    }
}

async fn pump(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    link: Link,
    mut cut: watch::Receiver<HashSet<Link>>,
) {
    let mut bytes = vec![0; 64 << 10];
    loop {
        let read = from.read(&mut bytes).await.unwrap_or(0);
        if cut.wait_for(|cut| !cut.contains(&link)).await.is_err() || read == 0 {
            return;
        }
        if to.write_all(&bytes[..read]).await.is_err() {
            return;
        }
    }
}
