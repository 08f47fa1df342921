//! The rows of the headline that need nodes: a node of one, and three nodes beside etcd and beside d-engine.
//!
//! Invariant: only one cluster runs at a time, and the order of the two clusters changes from pass to pass.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use pentad_bench_results::{Goal, Heading, Unit};

use super::bare::Baselines;
use super::d_engine::DEngine;
use super::etcd::{self, Etcd};
use super::load::{Loaded, VALUE_BYTES, failed};
use super::node::{REDIS, SWITCHES, runtime};
use super::program::Program;
use super::rows::{Row, Way};
use super::trio::Trio;
use crate::engines::rocksdb_library;
use crate::error::{Error, Result};
use crate::headline::{Group, Pass};

/// A line of the headline, the name of a row, its load, and the way of its callers.
type Case = (Heading, &'static str, Row, Way);

const ONE: Heading = Heading("put by 1 caller", Goal::AtLeast(1.5));
const PUTS: Heading = Heading("puts by 100 callers", Goal::AtLeast(5.0));
const UPDATES: Heading = Heading("updates by 100 callers, beside puts", Goal::AtLeast(4.0));
const PROTOCOL: Heading = Heading("puts through etcd's protocol", Goal::AtLeast(2.0));
const UNSYNCED: Heading = Heading(PUTS.0, Goal::AtLeast(1.5));
const EMBEDDED: Heading = Heading(PUTS.0, Goal::AtLeast(1.1));
const READS: Heading = Heading("reads by 100 callers", Goal::None);
const P99: Heading = Heading("p99 on three nodes", Goal::AtMost(1.0));
const ETCD: &[Case] = &[
    (ONE, ONE.0, Row::PUT_ONE, Way::Client),
    (PUTS, PUTS.0, Row::PUT, Way::Client),
    (UPDATES, "increment", Row::INCREMENT, Way::Client),
    (UPDATES, "compare-and-swap", Row::SWAP, Way::Client),
    (PROTOCOL, PROTOCOL.0, Row::PUT, Way::EtcdProtocol),
    (READS, "linearizable read", Row::LINEARIZABLE, Way::Client),
];
const D_ENGINE: &[Case] = &[
    (EMBEDDED, "embedded put", Row::PUT, Way::Embedded),
    (UNSYNCED, "put over the network", Row::PUT, Way::Client),
    (READS, "embedded linearizable read", Row::LINEARIZABLE, Way::Embedded),
    (READS, "linearizable read over the network", Row::LINEARIZABLE, Way::Client),
    (READS, "embedded lease read", Row::LEASE, Way::Embedded),
    (READS, "lease read over the network", Row::LEASE, Way::Client),
];

/// Measures one of the three groups.
pub(crate) fn perform(pass: &mut Pass<'_>, group: Group) -> Result<()> {
    if group == Group::Node {
        return context_switches(pass);
    }
    if group == Group::DEngine && pass.arguments.d_engine.is_none() {
        pass.missing("`--d-engine` was not given");
        return Ok(());
    }
    let millis = if pass.arguments.quick { 200 } else { 1_000 };
    let cases = if group == Group::Etcd { ETCD } else { D_ENGINE };
    let (ours, theirs) = runtime()?.block_on(async {
        if pass.number.is_multiple_of(2) {
            Ok((pentad(pass, group, cases, millis).await?, rival(pass, group, cases, millis).await?))
        } else {
            let theirs = rival(pass, group, cases, millis).await?;
            Ok::<_, Error>((pentad(pass, group, cases, millis).await?, theirs))
        }
    })?;
    let rate = |loaded: &Loaded| loaded.operations as f64 / loaded.seconds;
    for (at, (heading, name, ..)) in cases.iter().enumerate() {
        let (ours, theirs, rival) = (&ours[at], theirs.get(at), group.name());
        pass.samples.push(heading.sample(name, Unit::PerSecond, rate(ours), rival, theirs.map(rate)));
        let theirs = theirs.map(|theirs| theirs.p99_us);
        pass.samples.push(P99.sample(name, Unit::Microseconds, ours.p99_us, rival, theirs));
    }
    Ok(())
}

async fn pentad(pass: &mut Pass<'_>, group: Group, cases: &[Case], millis: u64) -> Result<Vec<Loaded>> {
    let mut trio = Trio::start(pass.directory).await?;
    if group == Group::Etcd {
        // The baselines vary with other work on the machine, so they are measured before and after the puts.
        let mut baselines = Baselines::new(pass.directory)?;
        baselines.measure(Duration::from_millis(millis / 4))?;
        let put = trio.embedded(Row::PUT_ONE.load(millis))?.p50_us;
        baselines.measure(Duration::from_millis(millis / 4))?;
        let least = Some(baselines.total_us());
        let heading = Heading("time of one put on three nodes, p50", Goal::AtMost(3.0));
        pass.samples.push(heading.sample(
            heading.0,
            Unit::Microseconds,
            put,
            "a sync and a round trip",
            least,
        ));
    }
    let mut all = Vec::new();
    for &(_, _, row, way) in cases {
        let load = row.load(millis);
        all.push(match way {
            Way::Embedded => trio.embedded(load)?,
            Way::Client => trio.over_the_wire(load).await?,
            Way::EtcdProtocol => trio.as_etcd(load).await?,
        });
    }
    trio.finish().await.map(|()| all)
}

/// Returns nothing if the rival is missing.
async fn rival(pass: &mut Pass<'_>, group: Group, cases: &[Case], millis: u64) -> Result<Vec<Loaded>> {
    let mut all = Vec::new();
    if let (Group::DEngine, Some(program)) = (group, &pass.arguments.d_engine) {
        let mut cluster = DEngine::start(program, pass.directory)?;
        let library = rocksdb_library(&cluster.process_id().to_string());
        pass.notes.push(format!("0.2.4, on {}", library.as_deref().unwrap_or("its own RocksDB")));
        for &(_, _, row, way) in cases {
            all.push(cluster.run(row.load(millis), way)?);
        }
    } else if let Some((program, version)) = etcd::find() {
        let cluster = Etcd::start(&program, pass.directory).await?;
        pass.notes.push(version);
        for (_, _, row, _) in cases {
            all.push(cluster.over_the_wire(row.load(millis)).await?);
        }
    } else {
        pass.missing("`etcd` is not on the `PATH`");
    }
    Ok(all)
}

/// Counts the context switches of all threads of a node of one, while one Redis client sends `SET`.
fn context_switches(pass: &mut Pass<'_>) -> Result<()> {
    let puts = if pass.arguments.quick { 500 } else { 5_000 };
    let directory = pass.directory.join("node");
    let directory = directory.to_str().ok_or_else(|| failed("start")("the directory is not UTF-8"))?;
    let mut node = Program::again(&["cluster-node", "--directory", directory])?;
    node.hear()?;
    let mut ask = |line| node.tell(line).and_then(|()| node.hear());
    let mut stream = TcpStream::connect(ask(REDIS)?).map_err(failed("connect"))?;
    stream.set_nodelay(true).map_err(failed("connect"))?;
    let (value, mut counts) = ("v".repeat(VALUE_BYTES), Vec::new());
    // The first puts only warm the node up.
    for keys in [0..100, 0..puts] {
        for key in keys {
            let request = format!("*3\r\n$3\r\nSET\r\n$8\r\n{key:08}\r\n${VALUE_BYTES}\r\n{value}\r\n");
            let mut reply = [0; 5];
            stream
                .write_all(request.as_bytes())
                .and_then(|()| stream.read_exact(&mut reply))
                .map_err(failed("SET"))?;
            if &reply != b"+OK\r\n" {
                return Err(Error::WrongAnswer(format!(
                    "the reply to SET begins with {}",
                    reply.escape_ascii()
                )));
            }
        }
        counts.push(ask(SWITCHES)?.parse::<f64>().map_err(failed("count context switches"))?);
    }
    let heading = Heading("context switches for a put on a node of one", Goal::AtMost(4.0));
    let each = (counts[1] - counts[0]) / f64::from(puts);
    pass.samples.push(heading.sample(heading.0, Unit::ShareLessIsBetter, each, "", None));
    Ok(())
}
