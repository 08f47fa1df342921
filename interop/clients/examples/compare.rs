//! Measures Pentad beside Redis and etcd with the same clients, and prints a table of the medians.
//!
//! Every server syncs a write before it answers. The two sides take turns, each with new data.

use std::time::{Duration, Instant};

use etcd_client::Client;
use pentad_interop_clients::{Servers, output};

const PASSES: usize = 3;
const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 100;

/// Names of loads with their operations per second.
type Rates = Vec<(String, f64)>;

fn main() {
    compare("Redis", || redis(&Servers::pentad(1)), || redis(&Servers::real_redis()));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let measure = |servers| runtime.block_on(etcd(&servers)).unwrap();
    compare("etcd", || measure(Servers::pentad(3)), || measure(Servers::real_etcd(3)));
}

fn compare(name: &str, ours: impl Fn() -> Rates, theirs: impl Fn() -> Rates) {
    let passes: Vec<_> = (0..PASSES).map(|_| [ours(), theirs()]).collect();
    println!("\n| operations a second | Pentad | {name} | ratio |\n| --- | --- | --- | --- |");
    for (row, (load, _)) in passes[0][0].iter().enumerate() {
        let [ours, theirs] = [0, 1].map(|side| {
            let mut rates: Vec<f64> = passes.iter().map(|pass| pass[side][row].1).collect();
            rates.sort_by(f64::total_cmp);
            rates[PASSES / 2]
        });
        println!("| {load} | {ours:.0} | {theirs:.0} | {:.2} |", ours / theirs);
    }
}

fn redis(servers: &Servers) -> Rates {
    let mut rates = Rates::new();
    for (clients, pipeline, requests) in [(1, 1, 3_000), (50, 1, 30_000), (50, 16, 160_000)] {
        let line = format!(
            "--csv -t set,get,incr -r {KEYS} -d {VALUE_BYTES} -c {clients} -P {pipeline} -n {requests}"
        );
        let table = output(servers.redis_tool("redis-benchmark", 0).args(line.split(' '))).unwrap();
        for row in table.replace('"', "").lines().skip(1) {
            let fields: Vec<_> = row.split(',').collect();
            rates.push((
                format!("{}, clients: {clients}, pipeline: {pipeline}", fields[0]),
                fields[1].parse().unwrap(),
            ));
        }
    }
    rates
}

async fn etcd(servers: &Servers) -> Result<Rates, etcd_client::Error> {
    let mut rates = Rates::new();
    let leader = leader(servers).await?;
    for (callers, call) in [(100, "put"), (100, "linearizable get"), (1, "put"), (1, "linearizable get")] {
        let begun = Instant::now();
        let mut tasks = tokio::task::JoinSet::new();
        for caller in 0..callers {
            let mut client = leader.kv_client();
            tasks.spawn(async move {
                let mut done = 0;
                while begun.elapsed() < Duration::from_millis(1_500) {
                    let key = ((caller + done * callers) % KEYS).to_string();
                    match call {
                        "put" => drop(client.put(key, [b'v'; VALUE_BYTES], None).await?),
                        _ => drop(client.get(key, None).await?),
                    }
                    done += 1;
                }
                Ok::<_, etcd_client::Error>(done)
            });
        }
        let done = tasks.join_all().await.into_iter().sum::<Result<u64, _>>()?;
        rates.push((format!("{call}, callers: {callers}"), done as f64 / begun.elapsed().as_secs_f64()));
    }
    Ok(rates)
}

async fn leader(servers: &Servers) -> Result<Client, etcd_client::Error> {
    for port in &servers.etcd {
        let mut client = Client::connect([format!("127.0.0.1:{port}")], None).await?;
        let status = client.status().await?;
        if status.header().is_some_and(|header| header.member_id() == status.leader()) {
            return Ok(client);
        }
    }
    panic!("the cluster has no leader")
}
