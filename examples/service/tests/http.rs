//! Drives the service over HTTP in each place, and kills a process.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::thread;

use pentad_any::keyspace::wait;
use pentad_any::{NodeRole, Store};
use pentad_testkit::{PATIENCE, Process, free_address, until};
use serde_json::{Value, json};

type Body = Lines<BufReader<TcpStream>>;

/// Starts a process, and returns it with its HTTP address.
fn start(variables: &[(&str, &str)]) -> (Process, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_service"));
    command.env_clear().env("HTTP", "127.0.0.1:0").envs(variables.iter().copied()).stdout(Stdio::piped());
    // A client ends if no node answers in time.
    until("the service starts", || {
        let mut process = Process::spawn(&mut command).unwrap();
        let address = process.first_line().trim_end().strip_prefix("listening on ")?.to_owned();
        Some((process, address))
    })
}

/// Repeats the request while the store is unavailable. HTTP/1.0 has no chunks.
fn send(at: &str, request: &str, headers: &str, body: &Value) -> (u16, Body) {
    until("the store is available", || {
        let (mut socket, body) = (TcpStream::connect(at).unwrap(), body.to_string());
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let content =
            format!("content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let content = if body == "null" { "\r\n" } else { &content };
        socket.write_all(format!("{request} HTTP/1.0\r\n{headers}{content}").as_bytes()).unwrap();
        let mut lines = BufReader::new(socket).lines();
        let status = lines.next().unwrap().unwrap()[9..12].parse().unwrap();
        while !lines.next().unwrap().unwrap().is_empty() {}
        (status != 503).then_some((status, lines))
    })
}

fn call(at: &str, request: &str, headers: &str, body: Value) -> Result<Value, u16> {
    match send(at, request, headers, &body) {
        (200, mut body) => Ok(body.next().unwrap().unwrap().parse().unwrap()),
        (status, _) => Err(status),
    }
}

fn sign_up(at: &str, email: &str, secret: usize) -> Result<Value, u16> {
    call(at, "POST /users", "", json!({"email": email, "secret": format!("{secret:032}")}))
}

/// Returns the header of the login.
fn log_in(at: &str, email: &str, seconds: u64) -> Result<String, u16> {
    let token =
        call(at, "POST /logins", "", json!({"email": email, "secret": "0".repeat(32), "seconds": seconds}))?;
    Ok(format!("authorization: Bearer {}\r\n", token.as_str().unwrap()))
}

fn users(at: &str, login: &str) -> Vec<Value> {
    let (mut users, mut after) = (Vec::new(), String::new());
    loop {
        let page = call(at, &format!("GET /users?limit=3{after}"), login, Value::Null).unwrap();
        assert!((1..=3).contains(&page["users"].as_array().unwrap().len()));
        users.extend_from_slice(page["users"].as_array().unwrap());
        let Some(next) = page["next"].as_str() else { return users };
        after = format!("&after={next}");
    }
}

/// The data of `count` events after the id `last`. Reconnects, as a browser does.
fn events(at: &str, login: &str, last: &mut String, count: usize) -> Vec<String> {
    let mut events = Vec::new();
    until("all events arrive", || {
        let (status, body) =
            send(at, "GET /changes", &format!("{login}last-event-id: {last}\r\n"), &Value::Null);
        assert_eq!(status, 200);
        // A colon is the keep-alive of an idle feed.
        body.map_while(Result::ok).take_while(|line| line != ":").any(|line| {
            line.strip_prefix("id: ").into_iter().for_each(|id| id.clone_into(last));
            events.extend(line.strip_prefix("data: ").map(str::to_owned));
            events.len() == count
        })
    });
    events
}

/// Uses every feature on the processes at `first`. `kill` returns the addresses that serve afterwards.
fn check(first: &[String], kill: impl FnOnce() -> Vec<String>) {
    let at = |number: usize| &*first[number % first.len()];
    let ada = sign_up(at(0), "Ada@example.org", 0).unwrap();
    assert_eq!(sign_up(at(1), "ada@example.org", 0), Ok(ada.clone()), "a repeat gets the same id");
    let rivals = thread::scope(|scope| {
        [1, 2, 3, 4, 5, 6]
            .map(|rival| scope.spawn(move || sign_up(at(rival), "one@example.org", rival)))
            .map(|it| it.join().unwrap())
    });
    assert_eq!(Vec::from_iter(rivals.into_iter().filter_map(Result::err)), [409; 5]);
    assert_eq!(log_in(at(0), "one@example.org", 1), Err(401));
    let [brief, login] = [1, 3_600].map(|seconds| log_in(at(2), "ada@example.org", seconds).unwrap());
    assert_eq!(call(at(0), "PUT /me/email", &login, json!("one@example.org")), Err(409));
    call(at(3), "PUT /me/email", &login, json!("new@example.org")).unwrap();
    assert_eq!(call(at(0), "GET /users?after=x", &login, Value::Null), Err(400));
    let mut last = "0".to_owned();
    let mut feed = events(at(0), &login, &mut last, 3);
    // Their jobs are still running at the kill.
    (0..4).for_each(|number| _ = sign_up(at(number), &format!("{number}@example.org"), 0).unwrap());

    let rest = kill();
    assert_ne!(sign_up(&rest[0], "ada@example.org", 7).unwrap(), ada, "the old address is free");
    for at in &rest {
        assert_eq!(sign_up(at, "new@example.org", 7), Err(409));
        assert_eq!(call(at, "GET /me", &login, Value::Null).unwrap()["id"], ada);
        until("the login expires", || call(at, "GET /me", &brief, Value::Null) == Err(401));
        until("all jobs have run", || users(at, &login).iter().all(|user| user["credits"] != 0));
        assert_eq!(Vec::from_iter(users(at, &login).iter().map(|user| user["credits"].clone())), [10; 7]);
    }
    // Two events for each user, and one for the new address.
    feed.extend(events(rest.last().unwrap(), &login, &mut last, 12));
    assert_eq!(BTreeSet::from_iter(&feed).len(), 15, "{feed:#?}");
}

#[test]
fn the_service_runs_on_a_directory_across_a_kill() {
    let directory = tempfile::tempdir().unwrap();
    let variables = [("STORE", directory.path().to_str().unwrap())];
    let (mut process, mut address) = start(&variables);
    check(&[address.clone()], || {
        process.kill();
        (process, address) = start(&variables);
        vec![address.clone()]
    });
}

#[test]
fn the_service_runs_as_three_nodes_and_their_client_while_the_leader_dies() {
    let nodes = [(); 3].map(|()| (tempfile::tempdir().unwrap(), free_address()));
    let mut services = Vec::from_iter(nodes.iter().enumerate().map(|(number, (directory, address))| {
        let variables =
            [("STORE", directory.path().to_str().unwrap()), ("NODE", address), ("JOIN", &nodes[0].1)];
        start(&variables[..if number == 0 { 2 } else { 3 }])
    }));
    let cluster = format!("pentad://{}", nodes.each_ref().map(|(_, address)| &**address).join(","));
    let store = until("a node answers", || Store::open(&cluster));
    let leader_of_three = || {
        let mut members = wait(store.keyspace().members()).ok()?;
        members.nodes.retain(|node| node.role != i32::from(NodeRole::Learner));
        let leader = members.nodes.iter().find(|node| Some(node.id) == members.leader)?;
        nodes.iter().position(|(_, address)| *address == leader.address).filter(|_| members.nodes.len() == 3)
    };
    until("three nodes vote", leader_of_three);
    services.push(start(&[("STORE", &cluster)]));
    let addresses = |services: &[(Process, String)]| Vec::from_iter(services.iter().map(|it| it.1.clone()));
    check(&addresses(&services), || {
        services.remove(until("there is a leader", leader_of_three));
        addresses(&services)
    });
}
