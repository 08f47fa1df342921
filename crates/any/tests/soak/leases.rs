//! A client of etcd's protocol. One lease outlives its keys, and the others expire with theirs.

use std::net::SocketAddr;

use pentad_etcd::wire::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest,
};
use pentad_etcd::wire::{kv_client::KvClient, lease_client::LeaseClient};
use pentad_testkit::until;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};

use crate::measures::Measures;

const TEN_YEARS: i64 = 10 * 365 * 86_400;

/// It repeats failed calls, because a stall can cause an election.
pub(crate) struct Leases {
    kv: KvClient<Channel>,
    leases: LeaseClient<Channel>,
    session: i64,
    runtime: Runtime,
}

impl Leases {
    pub(crate) fn connect(address: SocketAddr) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let channel = runtime.block_on(endpoint.connect()).unwrap();
        let mut client = Self {
            kv: KvClient::new(channel.clone()),
            leases: LeaseClient::new(channel),
            session: 0,
            runtime,
        };
        client.session = client.grant(TEN_YEARS);
        // These keys outweigh the locks between two sweeps of the server.
        for service in 0..20 {
            until("a service registers", || client.put(&format!("service:{service}"), client.session));
        }
        client
    }

    pub(crate) fn grant(&mut self, ttl: i64) -> i64 {
        let grant = || self.runtime.block_on(self.leases.lease_grant(LeaseGrantRequest { ttl, id: 0 }));
        until("a lease is granted", grant).into_inner().id
    }

    pub(crate) fn revoke(&mut self, id: i64) {
        self.runtime.block_on(self.leases.lease_revoke(LeaseRevokeRequest { id })).unwrap();
    }

    pub(crate) fn put(&mut self, key: &str, lease: i64) -> tonic::Result<()> {
        let request = PutRequest { key: key.to_owned().into(), lease, ..Default::default() };
        self.runtime.block_on(self.kv.put(request)).map(drop)
    }

    pub(crate) fn run(&mut self, round: u32, measures: &mut Measures) {
        until("a worker registers", || {
            let lease = self.grant(1);
            self.put(&format!("worker:{round:06}"), lease)
        });
        measures.call("a lock", |number| {
            let key = format!("lock:{round:06}:{number}");
            until("the lock is taken", || self.put(&key, self.session));
            let request = DeleteRangeRequest { key: key.into(), ..Default::default() };
            until("the lock is released", || self.runtime.block_on(self.kv.delete_range(request.clone())));
        });
        measures.call("a lease's keys", |_| {
            let request = LeaseTimeToLiveRequest { id: self.session, keys: true };
            let list = || self.runtime.block_on(self.leases.lease_time_to_live(request));
            assert!(until("the lease lists its keys", list).into_inner().ttl > 0);
        });
    }
}
