//! A server from before 0.1.3 is refused by a client, and by a further server of its bucket.

use std::sync::Arc;

use pentad_client::Client;
use pentad_testkit::eventually;

use super::local::Behavior;
use super::server::Server;
use crate::bucket::check_writer;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_server_is_refused_with_its_version_and_the_remedy() {
    let directory = tempfile::tempdir().unwrap();
    let start = async |version| {
        Server::start(
            &directory.path().join(version),
            Behavior { version: Some(version), ..Behavior::default() },
        )
        .await
    };
    let old = start("0.1.2").await;
    let accepted = start("0.1.3").await;
    let host = &accepted.running.owner().service.host;

    let of_client = Client::connect([&old.address]).await.unwrap_err();
    // A writer that answers late is not judged.
    let check = async || check_writer(Arc::clone(host), old.address.clone()).await.err();
    let of_server = eventually("the old writer answers", check).await;
    for failure in [of_client, of_server] {
        for part in [&old.address, "runs Pentad 0.1.2", "to 0.1.3 first"] {
            assert!(failure.message.contains(part), "{failure}");
        }
    }

    Client::connect([&accepted.address]).await.unwrap();
    check_writer(Arc::clone(host), accepted.address.clone()).await.unwrap();
}
