//! A node or a client of d-engine. It prints its role, and then runs one load for each line of its input.
//!
//! The settings are d-engine's defaults, with longer timeouts, because three nodes share the processors, and
//! without snapshots, which it would take after a thousand entries.

use std::sync::Arc;
use std::time::Duration;

use d_engine_client::{Client, ClientApi};
use d_engine_server::EmbeddedEngine;
use pentad_bench_callers::{Load, Operation, VALUE_BYTES, check, drive, fill, value};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

const PATIENCE: Duration = Duration::from_secs(30);

#[tokio::main]
async fn main() -> Result {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match &arguments[..] {
        [role, directory, id, addresses @ ..] if role == "node" => {
            node(directory, id.parse()?, addresses).await
        }
        [role, addresses @ ..] if role == "client" => client(addresses).await,
        _ => Err("usage: node DIRECTORY ID ADDRESS... | client ADDRESS...".into()),
    }
}

async fn node(directory: &str, id: usize, addresses: &[String]) -> Result {
    let address = addresses.get(id.wrapping_sub(1)).ok_or("the id has no address")?;
    let member = |(id, address)| format!("{{ id = {id}, address = {address:?}, role = 1, status = 3 }}");
    let members = (1..).zip(addresses).map(member).collect::<Vec<_>>().join(", ");
    let millis = PATIENCE.as_millis();
    let settings = format!(
        "cluster.node_id = {id}
         cluster.listen_address = {address:?}
         cluster.initial_cluster = [{members}]
         cluster.db_root_dir = './db'
         cluster.log_dir = './logs'
         network.control.request_timeout_in_ms = {millis}
         network.data.request_timeout_in_ms = {millis}
         raft.election.election_timeout_min = 2000
         raft.election.election_timeout_max = 4000
         raft.general_raft_timeout_duration_in_ms = {millis}
         raft.snapshot.enable = false
         raft.snapshot.snapshots_dir = './snapshots'"
    );
    std::fs::create_dir_all(directory)?;
    std::env::set_current_dir(directory)?;
    std::fs::write("settings.toml", settings)?;
    let engine = EmbeddedEngine::start_with("settings.toml").await?;
    engine.wait_ready(PATIENCE).await?;
    serve(if engine.is_leader() { "leader" } else { "follower" }, engine.client()).await?;
    Ok(engine.stop().await?)
}

async fn client(addresses: &[String]) -> Result {
    let endpoints = addresses.iter().map(|address| format!("http://{address}")).collect();
    let builder = Client::builder(endpoints).request_timeout(PATIENCE).cluster_ready_timeout(PATIENCE);
    let api = Arc::new((*builder.build().await?).clone());
    let (filled, value) = (Arc::clone(&api), value(VALUE_BYTES));
    fill(move |key| ask(Arc::clone(&filled), Operation::Put, key, value.clone())).await?;
    serve("client", api).await
}

/// d-engine prints too, so the lines for the benchmark begin with `=`.
async fn serve(role: &str, api: Arc<impl ClientApi + 'static>) -> Result {
    println!("={role}");
    for line in std::io::stdin().lines() {
        let load: Load = serde_json::from_str(&line?)?;
        let (api, value) = (Arc::clone(&api), value(load.value_bytes));
        let loaded =
            drive(load, move |key| ask(Arc::clone(&api), load.operation, key, value.clone())).await?;
        println!("={}", serde_json::to_string(&loaded)?);
    }
    Ok(())
}

async fn ask(
    api: Arc<impl ClientApi>,
    operation: Operation,
    key: [u8; 8],
    value: impl AsRef<[u8]> + Send,
) -> Result {
    let found = match operation {
        Operation::Put => return Ok(api.put(key, value).await?),
        Operation::Increment | Operation::Swap => return Err("only Pentad takes this load".into()),
        Operation::Linearizable => api.get_linearizable(key).await?,
        Operation::Lease => api.get_lease(key).await?,
    };
    Ok(check(found.as_deref())?)
}
