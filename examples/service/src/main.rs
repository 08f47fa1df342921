//! A service with users, logins, jobs and a feed. Only this file knows where the store is; see README.md.

#![forbid(unsafe_code)]

mod error;
mod feed;
mod jobs;
mod logins;
mod users;

use std::env::var;
use std::time::Duration;

use anyhow::Context as _;
use axum::Router;
use axum::routing::{get, post, put};
use pentad_any::{AsyncStore, Security};
use pentad_cluster_backend::Node;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let address = var("STORE").context("set STORE to a directory, or to pentad://HOST:PORT")?;
    let Ok(listen) = var("NODE") else { return serve(AsyncStore::open(address).await?).await };

    let mut builder = Node::builder(address).listen(listen).security(Security::from_env());
    if let Ok(members) = var("JOIN") {
        for member in members.split(',') {
            builder = builder.join(member);
        }
    }
    let node = builder.start()?;
    node.ready(Duration::from_secs(120)).await?;
    let served = tokio::select! {
        served = serve(AsyncStore::new(node.keyspace())) => served,
        error = node.failed() => Err(error.into()),
    };
    node.shutdown().await;
    served
}

/// Serves until Ctrl-C. Every acknowledged write is durable already, so a kill is safe too.
async fn serve(store: AsyncStore) -> anyhow::Result<()> {
    let routes = Router::new()
        .route("/users", get(users::list).post(users::sign_up))
        .route("/logins", post(logins::log_in))
        .route("/me", get(users::me))
        .route("/me/email", put(users::change_email))
        .route("/changes", get(feed::changes))
        .with_state(store.clone());
    let listener = tokio::net::TcpListener::bind(var("HTTP").as_deref().unwrap_or("127.0.0.1:8080")).await?;
    println!("listening on {}", listener.local_addr()?);
    let mut worker = tokio::spawn(jobs::work(store.clone()));
    tokio::select! {
        served = axum::serve(listener, routes) => served?,
        ended = &mut worker => ended?,
        signal = tokio::signal::ctrl_c() => signal?,
    }
    worker.abort();
    Ok(store.close().await?)
}
