//! Moves and backups with a real server that speaks S3. Skipped where none is installed.

use super::backups::backups_come_back;
use super::maintenance::a_bucket_comes_back;
use super::server::{KEY_ID, SECRET_KEY, Server};
use super::shell::Shell;
use super::stores::entries_move;

#[test]
fn f25_entries_and_backups_come_back_from_a_bucket() {
    let Some(mut server) = Server::start("f25_entries_and_backups_come_back_from_a_bucket") else { return };
    entries_move(&shell(&server, SECRET_KEY));
    backups_come_back(&shell(&server, SECRET_KEY));
    a_bucket_comes_back(&shell(&server, SECRET_KEY));
    server.kill();
    server.restart();
    shell(&server, SECRET_KEY).done("--store new restore URL/of-c --cluster");
    let refused = shell(&server, "mistyped").ends("--store store backup URL/other", 3, "403");
    assert!(!refused.errors.contains("mistyped"), "{refused:?}");
}

#[test]
fn f30_servers_of_a_bucket_lose_and_repeat_no_write() {
    let Some(server) = Server::start("f30_servers_of_a_bucket_lose_and_repeat_no_write") else { return };
    super::served::a_counter_outlives_its_writers(&shell(&server, SECRET_KEY));
}

pub(super) fn shell(server: &Server, secret: &str) -> Shell {
    let variables = vec![
        ("AWS_ENDPOINT_URL", server.endpoint()),
        ("AWS_ACCESS_KEY_ID", KEY_ID.to_owned()),
        ("AWS_SECRET_ACCESS_KEY", secret.to_owned()),
    ];
    Shell { url: server.url(), variables, ..Shell::new() }
}
