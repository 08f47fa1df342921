//! The soak of the places on a disk. Their stores, servers and watches stay open for the whole run.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use pentad_cluster_backend::{NodeBuilder, Timing};
use pentad_etcd::Etcd;
use pentad_server::Server;
use pentad_testkit::free_address;
use pentad_testkit_nodes::Cluster;
use tokio::runtime::Runtime;

use crate::clock::{Clock, STEP};
use crate::jobs;
use crate::leases::Leases;
use crate::measures::{Measures, soak};
use crate::workload::{self, WINDOW_BYTES};

/// Ages the store at `address`. `extra` is the work that only this place has.
fn age(
    place: &str,
    address: &str,
    directories: &[PathBuf],
    login_lifetime: Duration,
    extra: &mut dyn FnMut(u32, &mut Measures),
) {
    let (mut clock, store) = (Clock::new(), jobs::open(address));
    workload::load(&store);
    let mut news = workload::fill_watch_buffers(&store);
    soak(place, |round, measures| {
        clock.advance();
        workload::replace_catalogue(&store);
        workload::run_application(&store, round);
        workload::log_in(&store, round, login_lifetime);
        jobs::run(address);
        extra(round, measures);
        workload::measure_calls(&store, &mut news, measures);
        measures.disk("the store", directories);
        measures.process(|| 0);
    });
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

/// Only short runs open the second store, so no background work compacts it.
#[test]
fn f33_a_directory_does_not_age() {
    let directory = tempfile::tempdir().unwrap();
    let [shared, cron] = ["shared", "cron"].map(|name| [directory.path().join(name)]);
    workload::load(&jobs::open(&cron[0]));
    age("directory", shared[0].to_str().unwrap(), &shared, STEP / 2, &mut |_, measures| {
        (0..3).for_each(|_| jobs::run(&cron[0]));
        measures.disk("short runs", &cron);
    });
}

#[test]
fn f33_a_server_does_not_age() {
    let (directory, address) = (tempfile::tempdir().unwrap(), free_address());
    let store = jobs::open(directory.path());
    let server = Server::builder().listen(&address).threads(1).start(Arc::clone(store.keyspace())).unwrap();
    let mut leases =
        Leases::connect(runtime().block_on(server.serve_protocol(&free_address(), Etcd::default())).unwrap());
    age(
        "server",
        &format!("pentad://{address}"),
        &[directory.path().into()],
        STEP / 2,
        &mut |round, measures| leases.run(round, measures),
    );
}

#[test]
fn f33_a_cluster_does_not_age() {
    // A new leader would change the path and the cost of a call.
    let timing = Timing {
        election_min: Duration::from_secs(20),
        election_max: Duration::from_secs(25),
        heartbeat: Duration::from_secs(2),
    };
    let options = |node: NodeBuilder, _, _: &str| {
        node.threads(1)
            .timing(timing)
            .segment_bytes(WINDOW_BYTES)
            .snapshot_bytes(WINDOW_BYTES)
            .log_entries_kept(100)
    };
    let runtime = runtime();
    let cluster = runtime.block_on(Cluster::start(3, &options));
    let mut leases = Leases::connect(
        runtime.block_on(cluster.node(0).serve_protocol(&free_address(), Etcd::default())).unwrap(),
    );
    let (address, directories) =
        (format!("pentad://{}", cluster.addresses().join(",")), [0, 1, 2].map(|node| cluster.path(node)));
    // The time of a cluster ignores steps of the wall clock.
    age("cluster", &address, &directories, Duration::from_millis(100), &mut |round, measures| {
        leases.run(round, measures)
    });
}
