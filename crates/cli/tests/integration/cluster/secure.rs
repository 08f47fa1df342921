//! Encrypted nodes and clients, set up as in the manual: certificates from `pentad certs`, tokens from
//! `pentad token`.

mod certificates;
pub(super) mod certs;
mod client_certificates;
mod damage;
mod deploy;
mod neighbours;
mod protocols;
mod refusals;
mod secrets;
mod size_bound;
mod tables;
mod tokens;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use pentad_testkit::until;

use self::certs::{Certs, done, errors, refused};
use super::processes::{Processes, pentad_at};

fn replace(path: &Path, contents: &str) {
    let new = path.with_extension("new");
    fs::write(&new, contents).unwrap();
    fs::rename(new, path).unwrap();
}

#[test]
fn three_nodes_encrypt_and_clients_do_what_their_tokens_allow() {
    let certs = Certs::new();
    let cluster = Processes::with_certs(certs.path("node")).with_three(&[]);
    let (all, client) = (cluster.endpoints(), certs.client());

    // A node's certificate gives the rights of an administrator, who can create the first token.
    let create = |arguments: &[&str]| cluster.pentad(&[&["token", "create"], arguments].concat());
    for option in ["--prefix", "--namespace"] {
        let unset = create(&["--scope", "read", option, ""]);
        assert!(unset.status.code() == Some(2) && unset.stdout.is_empty(), "{unset:?}");
    }
    let shop = certs.keep("shop", &create(&["--name", "shop", "--scope", "read,write", "--prefix", "shop:"]));
    let reader = certs.keep("reader", &create(&["--scope", "read"]));
    let main = certs.keep("main", &create(&["--scope", "read", "--no-namespaces"]));
    let admin = certs.keep("admin", &create(&["--scope", "admin"]));
    let short = certs.keep("short", &create(&["--scope", "read", "--ttl", "1s"]));
    let with = |token: &str, arguments: &[&str]| {
        pentad_at(&all, &[&["--certs", &client, "--token-file", token], arguments].concat())
    };
    done(&with(&shop, &["put", "shop:tea", "3"]));
    assert_eq!(done(&with(&reader, &["get", "shop:tea"])), "3");
    refused(&with(&shop, &["put", "other", "1"]), "is good for keys that begin with \"shop:\"");
    refused(&with(&shop, &["scan"]), "is good for keys that begin with \"shop:\"");
    refused(&with(&reader, &["put", "shop:tea", "4"]), "lacks the scope write");
    refused(&with(&reader, &["cluster", "remove", "1"]), "lacks the scope admin");
    refused(&with(&reader, &["--namespace", "pentad-tokens", "scan"]), "lacks the scope admin");
    done(&with(&admin, &["put", "other", "1"]));
    assert_eq!(done(&with(&main, &["get", "other"])), "1");
    refused(&with(&main, &["--namespace", "orders", "scan"]), "is good for keys outside of namespaces only");

    // A token works on every single node moments after another node created it.
    for node in &cluster.nodes {
        let token = certs.keep("fresh", &create(&["--scope", "read"]));
        let arguments = ["--certs", &client, "--token-file", &token, "get", "other"];
        assert_eq!(done(&pentad_at(&node.address, &arguments)), "1");
    }

    until("the token has ended", || errors(&with(&short, &["get", "other"])).contains("expired on"));

    let list = done(&with(&admin, &["token", "list"]));
    let secret = fs::read_to_string(&shop).unwrap();
    let (_, rest) = secret.trim().split_once('_').unwrap();
    let (id, secret) = rest.split_once('_').unwrap();
    assert!(list.contains(id) && !list.contains(secret), "{list}");
    done(&with(&admin, &["token", "revoke", id]));
    refused(&with(&shop, &["get", "shop:tea"]), "is not known: it was revoked");
    for node in &cluster.nodes {
        assert!(!node.log().contains(secret), "a log has the secret of a token");
    }

    refused(&pentad_at(&all, &["--certs", &client, "get", "other"]), "serves no client without a token");
    refused(&pentad_at(&all, &["get", "other"]), "encrypted connections only");
}

#[test]
fn a_copy_takes_the_certificates_of_each_cluster_and_leaves_the_tokens_behind() {
    let [(from, from_certs, from_token), (to, to_certs, to_token)] = [(); 2].map(|()| {
        let certs = Certs::new();
        let mut cluster = Processes::with_certs(certs.path("node"));
        cluster.add(&["--new-cluster"]);
        let token = certs.keep("admin", &cluster.pentad(&["token", "create", "--scope", "admin"]));
        (cluster, certs, token)
    });
    done(&from.pentad(&["put", "k", "v", "--namespace", "n"]));
    let mut copy = Command::new(env!("CARGO_BIN_EXE_pentad"));
    copy.arg("copy").args([&from, &to].map(|cluster| format!("pentad://{}", cluster.endpoints())));
    copy.args(["--certs", &from_certs.client(), "--token-file", &from_token]);
    refused(&copy.output().unwrap(), "is not signed by the CA in");
    refused(&copy.args(["--to-certs", &to_certs.client()]).output().unwrap(), "no client without a token");
    done(&copy.args(["--to-token-file", &to_token]).output().unwrap());
    assert_eq!(done(&to.pentad(&["get", "k", "--namespace", "n"])), "v");
    let stranger = ["--certs", &to_certs.client(), "--token-file", &from_token, "get", "k"];
    refused(&pentad_at(&to.endpoints(), &stranger), "is not known");
}

#[test]
fn what_does_not_fit_is_named_with_its_remedy() {
    let (certs, others) = (Certs::new(), Certs::new());
    let mut cluster = Processes::with_certs(certs.path("node"));
    cluster.add(&["--new-cluster", "--no-tokens"]);
    let address = cluster.endpoints();
    done(&pentad_at(&address, &["--certs", &certs.client(), "put", "a", "1"]));
    refused(&pentad_at(&address, &["--certs", &others.client(), "get", "a"]), "is not signed by the CA in");
    // A certificate from the nodes' CA is checked on both sides.
    fs::copy(certs.path("ca/node-ca.crt"), others.path("node/node-ca.crt")).unwrap();
    let stranger = others.path("node");
    refused(&pentad_at(&address, &["--certs", stranger.to_str().unwrap(), "get", "a"]), "does not accept");

    let port = address.rsplit_once(':').unwrap().1;
    certs.node("named", &["node1.example"]);
    let named = certs.path("named");
    let mut check = vec!["check", named.to_str().unwrap()];
    done(&certs.make(&check));
    check.extend(["--host", "10.0.0.1"]);
    refused(&certs.make(&check), "is not valid for 10.0.0.1");

    // A node notices by itself that the others would refuse its certificate.
    let store = certs.path("store");
    let mut serve = Command::new(env!("CARGO_BIN_EXE_pentad"));
    serve.args(["serve", "--listen", "127.0.0.1:0", "--advertise", "10.0.0.9:7420"]);
    let ended = serve.arg("--certs").arg(&named).arg("--store").arg(store).output().unwrap();
    refused(&ended, "is not valid for 10.0.0.9, but for node1.example");

    let mut plain = Processes::new();
    plain.add(&["--new-cluster"]);
    refused(
        &pentad_at(&plain.endpoints(), &["--certs", &certs.client(), "get", "a"]),
        "answers without encryption",
    );
    let token = ["--token-file", "t", "get", "a"];
    refused(&pentad_at(&plain.endpoints(), &token), "encrypted connections only");

    certs.node("expired", &["127.0.0.1", "--valid", "1s"]);
    std::thread::sleep(Duration::from_secs(3));
    let expired = certs.path("expired");
    let arguments = ["--certs", expired.to_str().unwrap(), "get", "a"];
    refused(&pentad_at(&format!("127.0.0.1:{port}"), &arguments), "has expired");
}

#[test]
fn certificates_are_replaced_while_nodes_run_and_bad_ones_are_not_taken() {
    let certs = Certs::new();
    let mut cluster = Processes::with_certs(certs.path("node")).with_three(&[]);
    done(&cluster.pentad(&["put", "a", "1"]));
    certs.node("node", &["127.0.0.1"]);
    until("all have the new certificates", || {
        cluster.nodes.iter().all(|node| node.log().contains("the certificates have changed; new connections"))
    });
    done(&cluster.pentad(&["put", "a", "2"]));

    let file = certs.path("node/server.crt");
    let good = fs::read_to_string(&file).unwrap();
    let told = "cannot be used; the old ones stay in use";
    replace(&file, "this is no certificate\n");
    until("it is told", || cluster.nodes.iter().all(|node| node.log().contains(told)));
    let client = certs.client();
    refused(
        &pentad_at(&cluster.endpoints(), &["--certs", &client, "get", "a"]),
        "serves no client without a token",
    );
    // A file with Windows line ends, as an e-mail may deliver it.
    replace(&file, &good.replace('\n', "\r\n"));
    std::thread::sleep(Duration::from_secs(3));
    for node in &cluster.nodes {
        assert_eq!(node.log().matches(told).count(), 1, "{}", node.log());
    }
    cluster.nodes[2].kill();
    cluster.nodes[2].start(&[]);
    until("the node is back", || {
        cluster.members().iter().filter(|member| member["reachable"] == true).count() == 3
    });
    done(&cluster.pentad(&["put", "a", "3"]));
}

#[test]
fn a_limited_token_undoes_its_range_delete() {
    let certs = Certs::new();
    let mut cluster = Processes::with_certs(certs.path("node"));
    cluster.add(&["--new-cluster"]);
    let client = certs.client();
    for (scope, place) in [("read,write", "--raw"), ("read,write", "--namespace=n"), ("write", "--raw")] {
        let token = certs.keep(
            "shop",
            &cluster.pentad(&["token", "create", "--scope", scope, "--prefix", "shop:", place]),
        );
        let run = |verb: &[&str]| {
            pentad_at(
                &cluster.endpoints(),
                &[&["--certs", &client, "--token-file", &token, place], verb].concat(),
            )
        };
        done(&cluster.pentad(&["put", "shop:tea", "3", place]));
        let deleted = run(&["del", "--prefix", "shop:"]);
        done(&deleted);
        let messages = errors(&deleted);
        assert!(!messages.contains(fs::read_to_string(&token).unwrap().trim()));
        if scope == "write" {
            assert!(messages.contains("a token that may also read"), "{messages}");
        } else {
            crate::undo::paste(&crate::support::Sandbox::new(), &messages);
            assert_eq!(done(&run(&["get", "shop:tea"])), "3");
        }
    }
}
