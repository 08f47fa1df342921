//! Measures Pentad beside etcd with the same client, and prints a table of the medians.

use std::time::{Duration, Instant};

use etcd_client::Client;
use pentad_interop_clients::{KEYS, Rates, Servers, VALUE_BYTES, compare};

fn main() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let measure = |servers| runtime.block_on(etcd(&servers)).unwrap();
    compare("etcd", || measure(Servers::pentad(3)), || measure(Servers::real_etcd(3)));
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
