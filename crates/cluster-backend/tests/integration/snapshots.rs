//! Tests of snapshots over a connection that breaks, and over one that damages data.
//!
//! Other nodes reach the joining one through a proxy that counts the forwarded bytes. The snapshot is by far
//! the largest part of them, so the count shows how much of it was sent twice.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use pentad_client::wire::{self, operation};
use pentad_cluster_backend::Node;
use pentad_testkit::{PATIENCE, eventually, free_address};
use pentad_testkit_nodes::digest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{call, log, write};

/// The length of each value in the snapshot. Each value repeats a single byte.
const VALUE_BYTES: usize = 1 << 20;
const VALUES: usize = 40;
/// An upper bound for all other traffic: headers, heartbeats, appends, and the data in transit when an
/// attempt ends, which the flow-control window limits.
const AROUND_BYTES: u64 = 14 << 20;

/// The fault of the first connection that has carried `FAULT_AT` bytes.
#[derive(Clone, Copy)]
enum Fault {
    /// The connection closes.
    BreaksOff,
    /// One byte of a value is changed.
    Damages,
}

/// The position of the fault: within the snapshot, and beyond the bytes that may be sent in vain.
const FAULT_AT: u64 = 30 << 20;

struct Front {
    carried: AtomicU64,
    fault: Mutex<Option<Fault>>,
}

impl Front {
    /// Forwards bytes and causes the fault. Returns whether the connection stays open.
    fn pass(&self, carried: u64, bytes: &mut [u8]) -> bool {
        self.carried.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        let mut fault = self.fault.lock().unwrap();
        if carried < FAULT_AT {
            return true;
        }
        match *fault {
            None => true,
            Some(Fault::BreaksOff) => {
                *fault = None;
                false
            }
            Some(Fault::Damages) => {
                // Within a run of equal bytes, so that the change hits a value and not its framing.
                let is_run = |bytes: &[u8]| bytes.iter().all(|byte| *byte == bytes[0] && *byte >= b'a');
                if let Some(at) = bytes.windows(64).position(is_run) {
                    bytes[at + 32] ^= 1;
                    *fault = None;
                }
                true
            }
        }
    }
}

async fn serve(listener: TcpListener, back: SocketAddr, front: Arc<Front>) {
    loop {
        let (incoming, _) = listener.accept().await.unwrap();
        let front = Arc::clone(&front);
        tokio::spawn(async move {
            let Ok(outgoing) = TcpStream::connect(back).await else { return };
            let (mut asks, mut answers) = incoming.into_split();
            let (mut reader, mut writer) = outgoing.into_split();
            let asked = async {
                let (mut bytes, mut carried) = (vec![0; 64 << 10], 0);
                loop {
                    let read = asks.read(&mut bytes).await.unwrap_or(0);
                    carried += read as u64;
                    let goes_on = read > 0 && front.pass(carried, &mut bytes[..read]);
                    if !goes_on || writer.write_all(&bytes[..read]).await.is_err() {
                        return;
                    }
                }
            };
            // Both directions end together.
            tokio::select! {
                () = asked => {}
                _ = tokio::io::copy(&mut reader, &mut answers) => {}
            }
        });
    }
}

/// Lets a node join that receives a snapshot while `fault` occurs. Returns the number of bytes sent to it.
async fn join_amid(fault: Option<Fault>) -> u64 {
    log();
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str| {
        Node::builder(dir.path().join(name)).listen("127.0.0.1:0").log_entries_kept(2).threads(2)
    };
    let first = start("first").start().unwrap();
    for number in 0..VALUES {
        let byte = b'a' + u8::try_from(number % 26).unwrap();
        let put = wire::Put {
            key: format!("k{number:02}").into(),
            value: vec![byte; VALUE_BYTES].into(),
            expiry: None,
        };
        call(&first, write(vec![operation::Kind::Put(put)])).await.unwrap();
    }
    first.snapshot().await.unwrap();
    eventually("the log is given up", async || first.status().purged_index > Some(VALUES as u64 / 2)).await;

    let back: SocketAddr = free_address().parse().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let front = Arc::new(Front { carried: AtomicU64::new(0), fault: Mutex::new(fault) });
    tokio::spawn(serve(listener, back, Arc::clone(&front)));
    let joined = Node::builder(dir.path().join("second")).listen(back.to_string()).advertise(&address);
    let first_address = first.address().unwrap().to_string();
    let second = joined.join(first_address).threads(2).start().unwrap();
    eventually("both have the same", async || {
        second.store().is_ok() && digest(&second) == digest(&first) && second.status().applied_index.is_some()
    })
    .await;
    assert_eq!(second.status().snapshots_installed, 1, "it came by a snapshot");
    assert!(front.fault.lock().unwrap().is_none(), "the fault was injected");
    second.shutdown().await;
    first.shutdown().await;
    front.carried.load(Ordering::Relaxed)
}

const SNAPSHOT_BYTES: u64 = (VALUE_BYTES * VALUES) as u64;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f22_a_snapshot_that_is_broken_off_goes_on_where_it_was() {
    let undisturbed = join_amid(None).await;
    assert!(undisturbed >= SNAPSHOT_BYTES, "{undisturbed}");
    let carried = join_amid(Some(Fault::BreaksOff)).await;
    assert!(carried < SNAPSHOT_BYTES + AROUND_BYTES, "{carried} bytes were sent for {SNAPSHOT_BYTES}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f22_a_chunk_that_arrives_damaged_is_refused_and_sent_anew() {
    let carried = join_amid(Some(Fault::Damages)).await;
    // Only the damaged chunk is sent again, not the ones before it.
    assert!(carried < SNAPSHOT_BYTES + AROUND_BYTES, "{carried} bytes were sent for {SNAPSHOT_BYTES}");
    assert!(carried > SNAPSHOT_BYTES + (256 << 10), "{carried} bytes were sent for {SNAPSHOT_BYTES}");
}

/// A node that started from a snapshot does not know a namespace that was dropped before, and reuses its
/// internal number.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f22_namespaces_are_alike_on_a_node_that_never_heard_of_those_that_were_dropped() {
    log();
    let dir = tempfile::tempdir().unwrap();
    let start = |name: &str| {
        Node::builder(dir.path().join(name)).listen("127.0.0.1:0").log_entries_kept(2).threads(2)
    };
    let named = |name: &str| wire::Namespace { name: name.to_owned() };
    let make = |name: &str| {
        let put = wire::Put { key: "k".into(), value: name.to_owned().into(), expiry: None };
        let make = operation::Kind::MakeNamespace(named(name));
        write(vec![make, operation::Kind::Within(named(name)), operation::Kind::Put(put)])
    };
    let first = start("first").start().unwrap();
    call(&first, make("gone")).await.unwrap();
    call(&first, make("kept")).await.unwrap();
    call(&first, write(vec![operation::Kind::DropNamespace(named("gone"))])).await.unwrap();
    for _ in 0..8 {
        call(&first, write(vec![operation::Kind::Increment(wire::Increment { key: "n".into(), delta: 1 })]))
            .await
            .unwrap();
    }
    first.snapshot().await.unwrap();
    eventually("the log is purged", async || first.status().purged_index.is_some()).await;
    let second = start("second").join(first.address().unwrap().to_string()).start().unwrap();
    second.ready(PATIENCE).await.unwrap();
    call(&second, make("new")).await.unwrap();
    eventually("both have the same", async || {
        second.store().is_ok_and(|store| store.namespaces() == ["kept", "new"])
            && digest(&second) == digest(&first)
    })
    .await;
    assert_eq!(second.status().snapshots_installed, 1, "it came by a snapshot");
    let new = second.store().unwrap().find_namespace("new").unwrap().unwrap();
    assert_eq!((new.len(), new.get("k").unwrap().as_deref()), (1, Some(&b"new"[..])));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_purges_long_entries_although_they_are_few() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder(dir.path()).log_bytes_kept(4_500_000).threads(2).start().unwrap();
    for _ in 0..20 {
        let put = wire::Put { key: "key".into(), value: vec![7; VALUE_BYTES].into(), expiry: None };
        call(&node, write(vec![operation::Kind::Put(put)])).await.unwrap();
    }
    let last = node.status().applied_index.unwrap();
    node.snapshot().await.unwrap();
    eventually("the log is purged", async || node.status().purged_index.is_some()).await;
    let kept = last - node.status().purged_index.unwrap();
    assert!((4..=5).contains(&kept), "{kept} entries were kept");
    node.shutdown().await;
}
