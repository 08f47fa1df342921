//! F28: certificates expire, and their CA changes.

use std::fs;
use std::time::{SystemTime, UNIX_EPOCH};

use pentad_testkit::{free_address, until};

use super::certs::{Certs, done, errors, refused};
use super::protocols::{fetch, metric};
use crate::cluster::processes::{Processes, pentad_at};

const CA_FILES: [&str; 2] = ["ca.crt", "node-ca.crt"];

/// Regression: in step 2, `certs node` replaced the files with both CAs by those with the new one. The node
/// then refused all nodes that had not changed over.
#[test]
fn f28_three_nodes_change_their_ca_as_documented_and_none_is_cut_off() {
    let (certs, new) = (Certs::new(), Certs::new());
    let names = ["n1", "n2", "n3"];
    let mut nodes: Vec<Processes> = Vec::new();
    for name in names {
        certs.node(name, &["127.0.0.1"]);
        let mut node = Processes::with_certs(certs.path(name));
        match nodes.first() {
            None => node.add(&["--new-cluster"]),
            Some(first) => node.add(&["--join", &first.endpoints()]),
        }
        nodes.push(node);
    }
    until("all three vote", || nodes[0].voters() == 3);
    // Open connections are not checked again, so the node has to make new ones.
    let mut reconnects = |number: usize| {
        nodes[number].nodes[0].kill();
        nodes[number].nodes[0].start(&[]);
        until("the node reaches the others", || {
            nodes[number].members().iter().filter(|member| member["reachable"] == true).count() == 3
        });
        until("it writes", || {
            let put = nodes[number].pentad(&["put", "k", "v"]);
            let logs = || nodes.iter().map(|node| node.nodes[0].log()).collect::<String>();
            put.status.success().ok_or_else(|| format!("{}{}", errors(&put), logs()))
        });
    };
    let files = || {
        names
            .iter()
            .flat_map(|name| CA_FILES.map(|file| (certs.path(name).join(file), new.path("ca").join(file))))
    };

    for (trusted, added) in files() {
        fs::write(&trusted, [fs::read(&trusted).unwrap(), fs::read(added).unwrap()].concat()).unwrap();
    }
    for (number, name) in names.into_iter().enumerate() {
        let (ca, out) = (new.path("ca"), certs.path(name));
        let made =
            certs.make(&["node", "--ca", ca.to_str().unwrap(), "--out", out.to_str().unwrap(), "127.0.0.1"]);
        assert!(
            made.status.success() && errors(&made).contains("still trusts another CA"),
            "{}",
            errors(&made)
        );
        assert_eq!(fs::read_to_string(out.join("ca.crt")).unwrap().matches("BEGIN").count(), 2);
        if number == 0 {
            reconnects(number);
        }
    }
    for (trusted, only) in files() {
        fs::copy(only, trusted).unwrap();
    }
    reconnects(2);
    let get = |certs: &str| pentad_at(&nodes[2].endpoints(), &["--certs", certs, "get", "k"]);
    refused(&get(&certs.client()), "is not signed by the CA in");
    refused(&get(&new.client()), "serves no client without a token");
}

/// The node got the keys of the CAs, or went on trusting the nodes of another cluster.
#[test]
fn f47_the_directory_of_a_ca_or_of_another_cluster_is_refused_for_a_node() {
    let (certs, other) = (Certs::new(), Certs::new());
    other.node("node", &["127.0.0.1"]);
    let ca = certs.path("ca");
    for (out, why) in
        [(ca.clone(), "holds the keys of a CA"), (other.path("node"), "belongs to another cluster")]
    {
        let trusted = fs::read(out.join("node-ca.crt")).unwrap();
        let line = ["node", "--ca", ca.to_str().unwrap(), "--out", out.to_str().unwrap(), "127.0.0.1"];
        refused(&certs.make(&line), why);
        assert_eq!(fs::read(out.join("node-ca.crt")).unwrap(), trusted);
    }
}

/// Regression: a node whose certificate had expired answered `/readyz` with 200 and claimed to accept writes,
/// while no client could connect.
#[test]
fn f28_a_node_is_ready_only_while_clients_accept_its_certificate() {
    let (certs, others, http) = (Certs::new(), Certs::new(), free_address());
    certs.node("node", &["127.0.0.1", "--valid", "2s"]);
    let mut cluster = Processes::with_certs(certs.path("node"));
    cluster.add(&["--new-cluster", "--http", &http]);
    let ready = || fetch(&http, "/readyz");
    let log = || cluster.nodes[0].log();
    until("the node notices the expiry", || ready().contains("server.crt: its certificate expired on"));
    assert!(ready().starts_with("HTTP/1.1 503 ") && fetch(&http, "/livez").starts_with("HTTP/1.1 200 "));
    assert_eq!(metric(&http, "pentad_accepts_writes"), Some(0));
    assert_eq!(metric(&http, "pentad_certificate_is_accepted"), Some(0));
    assert!(fetch(&http, "/").contains("The cluster accepts no writes."));
    assert_eq!(log().matches("clients refuse the certificate").count(), 1, "{}", log());

    certs.node("node", &["127.0.0.1", "--valid", "10d"]);
    until("it is ready again", || ready().starts_with("HTTP/1.1 200 "));
    until("it accepts writes again", || metric(&http, "pentad_accepts_writes") == Some(1));
    until("it warns of the next expiry", || log().contains("server.crt expires on"));
    let end = metric(&http, "pentad_certificate_expiry_timestamp_seconds{file=\"server.crt\"}").unwrap();
    let left = end - SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    assert!((9 * 86_400..=10 * 86_400).contains(&left), "{left} s");

    // A certificate that clients would refuse does not replace a good one.
    for file in ["server.key", "server.crt"] {
        fs::copy(others.path("node").join(file), certs.path("node").join(file)).unwrap();
    }
    until("it keeps the old one", || log().contains("server.crt: its certificate is not signed by the CA"));
    assert!(ready().starts_with("HTTP/1.1 200 "));
    done(&cluster.pentad(&["put", "k", "v"]));
}

/// Clients that use OpenSSL refuse a valid certificate of an expired CA.
#[test]
fn f28_a_node_is_not_ready_when_its_ca_has_expired() {
    let (certs, http) = (Certs::new(), free_address());
    fs::remove_dir_all(certs.path("ca")).unwrap();
    done(&certs.make(&["ca", certs.path("ca").to_str().unwrap(), "--valid", "1s"]));
    certs.node("late", &["127.0.0.1"]);
    let mut cluster = Processes::with_certs(certs.path("late"));
    cluster.add(&["--new-cluster", "--http", &http]);
    until("the node notices it", || fetch(&http, "/readyz").contains("ca.crt expired on"));
}
