//! Service discovery: watch a prefix, list it, and then follow its changes.
//!
//!     cargo run -p pentad-client --example discovery

use futures_util::TryStreamExt as _;
use pentad_client::{Client, ClientApi, WatchEvent, WatchFilter, WatchFrom};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // A temporary node stands in for `pentad serve`. Your program needs only the address.
    let node = pentad_testkit_nodes::Member::start(&|builder| builder.listen("127.0.0.1:0")).await;
    let address = node.address().ok_or("the node does not listen")?.to_string();
    discover(&address).await?;
    node.shutdown().await;
    Ok(())
}

async fn discover(address: &str) -> Result<(), Box<dyn std::error::Error>> {
    let service = Client::connect([address]).await?;
    service.put("service/mail", "10.0.0.5:25").await?;

    // The watch comes first, so each change is in the list or in an event.
    let gateway = Client::connect([address]).await?;
    let mut changes = gateway.watch(WatchFilter::prefix("service/"), WatchFrom::now());
    for (key, _) in gateway.scan_prefix("service/").await?.entries {
        println!("{} is listed", key.escape_ascii());
    }

    // This service registers for one second, and does not renew its key.
    service.put_with_ttl("service/web", "10.0.0.7:80", 1).await?;

    while let Some(event) = changes.try_next().await? {
        match event {
            WatchEvent::Commit(commit) => {
                for change in commit.changes {
                    let verb = if change.value.is_some() { "registered" } else { "left" };
                    println!("{} has {verb}", change.key.escape_ascii());
                }
            }
            WatchEvent::Expired(expiry) => {
                println!("{} has expired", expiry.key.escape_ascii());
                break;
            }
            WatchEvent::Lost(_) => return Err("the watch fell behind; list the keys again".into()),
            _ => {}
        }
    }
    Ok(())
}
