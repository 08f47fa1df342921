//! Clients that authenticate by a certificate, and the rights of etcd clients.

use std::fs;

use futures_util::stream;
use pentad_etcd::wire::watch_request::RequestUnion;
use pentad_etcd::wire::{
    self as etcd, kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
};
use pentad_testkit::until;

use super::certs::{Certs, done, refused};
use super::protocols::{Served, field, with_header};
use crate::cluster::processes::pentad_at;

/// Gives the clients of `served` a certificate of the CA in `issuer`.
fn certify(served: &Served, issuer: &Certs, name: &str) {
    done(&issuer.make(&[
        "client",
        name,
        "--ca",
        issuer.path("ca").to_str().unwrap(),
        "--out",
        &served.certs.client(),
    ]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_certificate_has_the_rights_of_its_name_in_every_protocol() {
    let served = Served::start();
    let reads = async |key: &'static str| {
        let mut kv = KvClient::new(served.channel(&served.etcd).await);
        [
            pentad_at(
                &served.cluster.endpoints(),
                &["--certs", &served.certs.client(), "scan", "--prefix", key],
            )
            .status
            .success(),
            !served.redis().ask(&format!("GET {key}")).starts_with('-'),
            kv.range(etcd::RangeRequest { key: key.into(), ..Default::default() }).await.is_ok(),
            served.d_engine("", "HandleClientScan", field(2, key)).await.is_ok(),
        ]
    };
    served.token(&["--certificate", "ops", "--scope", "admin"]);
    certify(&served, &served.certs, "ops");
    // This connection keeps its queue of commands, which no other certificate may share.
    let mut admin = served.redis();
    assert_eq!(admin.ask("MSET shop/a 1 other 2"), "+OK");

    certify(&served, &served.certs, "shop");
    assert_eq!(reads("shop/a").await, [false; 4]);
    served.token(&["--certificate", "shop", "--scope", "read", "--prefix", "shop/"]);
    assert_eq!([reads("shop/a").await, reads("other").await], [[true; 4], [false; 4]]);
    assert_eq!(served.redis().ask("DBSIZE"), ":1");
    done(&served.cluster.pentad(&["token", "revoke", "cert:shop"]));
    assert_eq!(reads("shop/a").await, [false; 4]);

    certify(&served, &Certs::new(), "ops");
    assert_eq!(reads("shop/a").await, [false; 4]);
    assert_eq!(
        served.redis().ask(&format!("AUTH {}\nGET other", served.token(&["--scope", "read"]))),
        "+OK\n2"
    );
}

#[test]
fn only_client_certificates_of_the_configured_ca_count() {
    let (served, other) = (Served::start(), Certs::new());
    let put =
        || pentad_at(&served.cluster.endpoints(), &["--certs", &served.certs.client(), "put", "a", "1"]);
    served.token(&["--certificate", "127.0.0.1", "--scope", "admin"]);
    for end in ["crt", "key"] {
        fs::copy(
            served.certs.path(&format!("node/server.{end}")),
            served.certs.path(&format!("client/client.{end}")),
        )
        .unwrap();
    }
    refused(&put(), "the client certificate is refused");
    certify(&served, &other, "127.0.0.1");
    refused(&put(), "the node's ca.crt");
    fs::copy(other.path("ca/ca.crt"), served.certs.path("node/client-ca.crt")).unwrap();
    until("the node trusts the other CA", || put().status.success());
    certify(&served, &served.certs, "127.0.0.1");
    refused(&put(), "the node's client-ca.crt");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_token_reaches_only_its_own_leases_and_loses_its_watch() {
    let served = Served::start();
    let [shop, other] =
        ["shop/", "other/"].map(|prefix| served.token(&["--scope", "read,write", "--prefix", prefix]));
    let channel = served.channel(&served.etcd).await;
    let mut leases = LeaseClient::new(channel.clone());
    leases
        .lease_grant(with_header(etcd::LeaseGrantRequest { id: 7, ttl: 600 }, "token", &shop))
        .await
        .unwrap();
    for (token, key, is_owner) in [(&other, "other/a", false), (&shop, "shop/a", true)] {
        let put = etcd::PutRequest { key: key.into(), lease: 7, ..Default::default() };
        assert_eq!(
            KvClient::new(channel.clone()).put(with_header(put, "token", token)).await.is_ok(),
            is_owner
        );
        let renewal = with_header(stream::iter([etcd::LeaseKeepAliveRequest { id: 7 }]), "token", token);
        let renewed = leases.lease_keep_alive(renewal).await.unwrap().into_inner().message().await.unwrap();
        assert_eq!(renewed.unwrap().ttl > 0, is_owner);
        assert_eq!(
            leases
                .lease_revoke(with_header(etcd::LeaseRevokeRequest { id: 7 }, "token", token))
                .await
                .is_ok(),
            is_owner
        );
    }

    let create =
        RequestUnion::CreateRequest(etcd::WatchCreateRequest { key: "shop/a".into(), ..Default::default() });
    let requests =
        with_header(stream::iter([etcd::WatchRequest { request_union: Some(create) }]), "token", &shop);
    let mut watch = WatchClient::new(channel).watch(requests).await.unwrap().into_inner();
    assert!(watch.message().await.unwrap().unwrap().created);
    done(&served.cluster.pentad(&["token", "revoke", &shop]));
    // Go clients panic on a second `created`.
    let last = watch.message().await.unwrap().unwrap();
    assert!(last.canceled && !last.created && last.cancel_reason.contains("permission denied"), "{last:?}");
}
