//! Neither a stranger nor the reader of the log holds a server up, and an operator can end any connection.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use pentad_client::wire::GetRequest;
use pentad_client::wire::keys_client::KeysClient;
use pentad_testkit::{PATIENCE, Process, free_address, until};

use super::protocols::{Served, metric, with_header};

/// Regression: a client without a token could keep its connection for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn f35_every_port_closes_strangers_and_an_administrator_closes_any_client() {
    let served = Served::start();
    let [admin, reader] = ["admin", "read"].map(|scope| served.token(&["--scope", scope]));
    let mut operator = served.redis();
    let refusals =
        operator.ask(&format!("AUTH {reader}\nCLIENT LIST\nCLIENT KILL TYPE normal\nAUTH {admin}"));
    assert_eq!(refusals.matches("-NOPERM").count(), 2, "{refusals}");

    let mut stranger = served.redis();
    stranger.ask("PING");
    let mut channels = Vec::new();
    for address in [&served.cluster.endpoints(), &served.etcd, &served.d_engine] {
        channels.push(served.channel(address).await);
    }
    let name = "pentad_connections_refused_total{reason=\"unauthenticated\"}";
    until("the strangers are refused", || metric(&served.http, name) >= Some(4));
    until("only the operator is left", || metric(&served.http, "pentad_connections") == Some(1));

    let mut client = KeysClient::new(served.channel(&served.cluster.endpoints()).await);
    let get = GetRequest { key: "k".into(), ..GetRequest::default() };
    client.get(with_header(get, "authorization", &format!("Bearer {reader}"))).await.unwrap();
    let id = reader.split('_').nth(1).unwrap();
    let list = operator.ask("CLIENT LIST");
    assert!(list.contains(&format!("user={id} protocol=pentad")), "{list}");
    assert_ne!(operator.ask(&format!("CLIENT KILL USER {id}")), ":0");
    until("the client is gone", || metric(&served.http, "pentad_connections") == Some(1));
}

/// The command for a served directory, and its address for Redis.
fn plain_server() -> (tempfile::TempDir, Command, String) {
    let (directory, redis) = (tempfile::tempdir().unwrap(), free_address());
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    command.args(["serve", "--insecure", "--standalone", "--listen", "127.0.0.1:0", "--redis", &redis]);
    command.arg("--store").arg(directory.path().join("store"));
    (directory, command, redis)
}

/// Regression: each connection kept buffers for its longest request and its longest reply.
#[cfg(target_os = "linux")]
#[test]
fn f35_idle_connections_keep_no_large_buffers() {
    let (_directory, mut command, redis) = plain_server();
    let (server, _) = Process::serve(command.stderr(Stdio::null()));
    let heap_kib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
        status
            .split_whitespace()
            .skip_while(|word| *word != "RssAnon:")
            .nth(1)
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    let before = heap_kib();
    let text = format!("${}\r\n{}\r\n", 2 << 20, "x".repeat(2 << 20));
    let _idle = Vec::from_iter((0..100).map(|_| {
        let mut stream = TcpStream::connect(&redis).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(stream, "*2\r\n$4\r\nECHO\r\n{text}").unwrap();
        stream.read_exact(&mut vec![0; text.len()]).unwrap();
        stream
    }));
    until("the buffers are free", || heap_kib() < before + (100 << 10));
}

/// Regression: a full pipe on standard error froze all clients, and the shutdown.
#[cfg_attr(not(feature = "scripts"), ignore = "a script fills the log")]
#[test]
fn f35_a_log_without_a_reader_drops_lines_and_stops_nothing() {
    let (_directory, mut command, redis) = plain_server();
    let (mut server, _) =
        Process::serve(command.env("PENTAD_LOG", "info,pentad_redis=debug").stderr(Stdio::piped()));
    let flood = || {
        let mut stream = TcpStream::connect(&redis).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        for _ in 0..40 {
            stream.write_all(b"EVAL \"redis.log(0, ('x'):rep(1e5)) return 1\" 0\r\n").unwrap();
            let mut reply = [0; 4];
            stream.read_exact(&mut reply).unwrap();
            assert_eq!(&reply, b":1\r\n");
        }
    };
    flood();
    let mut lines = BufReader::new(server.stderr.take().unwrap()).lines();
    let reader = std::thread::spawn(move || {
        assert!(lines.any(|line| line.unwrap().contains("dropped_lines=")));
        lines
    });
    until("the log reports its loss", || reader.is_finished());
    let _unread = reader.join().unwrap();
    flood();
    assert!(Command::new("sh").args(["-c", &format!("kill {}", server.id())]).status().unwrap().success());
    until("the server ends", || server.try_wait().unwrap().is_some());
    assert!(server.wait().unwrap().success());
}
