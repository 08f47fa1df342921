//! Service discovery on `ClientApi`: services register with a time to live, and a gateway follows their list.
//!
//!     cargo run -p pentad-client --example discovery
//!
//! A list that only applies the commits of a watch keeps dead services for ever. An expiry is no commit, and a watch
//! can miss one while it changes nodes. So here an event only says when to list again, and a timer does so too.

use std::error::Error;
use std::time::Duration;

use futures_util::TryStreamExt as _;
use pentad_client::{Bytes, Client, ClientApi, ClientApiResult, Watch, WatchFilter, WatchFrom};

const PREFIX: &str = "service/";
/// The longest time for which a missed expiry leaves a dead service in the list.
const LIST_PERIOD: Duration = Duration::from_secs(5);

/// Registers a service, which must call this again well within `seconds`.
async fn register(client: &impl ClientApi, name: &str, address: &str, seconds: u64) -> ClientApiResult<()> {
    // A plain `put` would clear the deadline.
    client.put_with_ttl(format!("{PREFIX}{name}"), address, seconds).await
}

struct Gateway {
    client: Client,
    changes: Watch,
    addresses: Vec<Bytes>,
}

impl Gateway {
    async fn new(client: Client) -> ClientApiResult<Self> {
        // The watch comes first, so each change is in the list or in an event.
        let changes = client.watch(WatchFilter::prefix(PREFIX), WatchFrom::now());
        let mut gateway = Self { client, changes, addresses: Vec::new() };
        gateway.list().await?;
        Ok(gateway)
    }

    async fn list(&mut self) -> ClientApiResult<()> {
        let services = self.client.scan_prefix(PREFIX).await?.entries;
        self.addresses = services.into_iter().map(|(_, address)| address).collect();
        Ok(())
    }

    /// Waits until the addresses differ. After an error, keep using them, and make a new gateway.
    async fn follow(&mut self) -> Result<(), Box<dyn Error>> {
        let old = self.addresses.clone();
        while self.addresses == old {
            if let Ok(event) = tokio::time::timeout(LIST_PERIOD, self.changes.try_next()).await {
                event?.ok_or("the watch has ended")?;
            }
            self.list().await?;
        }
        Ok(())
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    // A temporary node stands in for `pentad serve`. Your program needs only the address.
    let node = pentad_testkit_nodes::Member::start(&|builder| builder.listen("127.0.0.1:0")).await;
    let address = node.address().ok_or("the node does not listen")?.to_string();
    let services = Client::connect([&address]).await?;
    register(&services, "mail", "10.0.0.5:25", 3600).await?;
    let mut gateway = Gateway::new(Client::connect([&address]).await?).await?;
    assert_eq!(gateway.addresses, ["10.0.0.5:25"]);

    register(&services, "web", "10.0.0.7:80", 3600).await?;
    gateway.follow().await?;
    assert_eq!(gateway.addresses, ["10.0.0.5:25", "10.0.0.7:80"]);

    // This service renews its key for one more second, and crashes.
    register(&services, "mail", "10.0.0.5:25", 1).await?;
    gateway.follow().await?;
    assert_eq!(gateway.addresses, ["10.0.0.7:80"]);
    println!("the gateway has seen one service come, and one expire");
    node.shutdown().await;
    Ok(())
}
