//! `Claims`: reads and adds the claims of a store, and remembers the newest one.
//!
//! Invariants: a claim never changes. The numbers begin at 1, and the newest [`KEPT`] claims have no gaps.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode};
use pentad_keyspace::{Holder, WriterClaim};
use prost::Message;

use super::{LEASE, Moment};
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::warning::warning;

/// The number of claims that stay. A server before 0.2.0 finds the newest claim only by counting on from the last
/// one that it has read.
pub(super) const KEPT: u64 = 256;
/// The program that adds a claim with a multiple of this number deletes the old claims.
pub(super) const CLAIMS_PER_CLEANUP: u64 = 64;

/// The contents of a claim. Servers before 0.2.0 read them as a `NodeIdentity` of the protocol, which gives the tags.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Claim {
    /// The id of the cluster that the servers of the store form. Each claim takes it from the previous one.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) cluster_id: Bytes,
    /// 0 unless the holder is a server.
    #[prost(uint32, tag = "3")]
    pub(super) server_id: u32,
    /// Random bytes that name the holder. A vacancy has none.
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) holder: Bytes,
    /// Empty unless the holder is a server.
    #[prost(string, tag = "6")]
    pub(super) address: String,
    /// A question repeats the other fields of the claim before it.
    #[prost(bool, tag = "100")]
    pub(super) is_question: bool,
}

impl Claim {
    pub(super) fn is_vacancy(&self) -> bool {
        self.holder.is_empty()
    }

    pub(super) fn is_of_server(&self) -> bool {
        !self.address.is_empty()
    }
}

/// The claims of one store.
#[derive(Debug)]
pub(crate) struct Claims {
    location: Location,
    /// The number of `newest`; 0 if no claim is known.
    pub(super) number: u64,
    /// A store without claims has a vacancy here.
    pub(super) newest: Claim,
    /// The start of the last request that has shown `newest` to be the newest claim.
    pub(super) checked: Option<Moment>,
}

impl Claims {
    /// Makes no request yet.
    pub(crate) fn new(location: &Location) -> Self {
        Self { location: location.clone(), number: 0, newest: Claim::default(), checked: None }
    }

    pub(super) fn store_name(&self) -> &str {
        &self.location.name
    }

    /// The newest claim, for a server. A store without claims gets a vacancy, because all servers need one cluster id.
    pub(crate) async fn newest_or_create(&mut self) -> Result<WriterClaim> {
        self.refresh().await?;
        if self.number == 0 {
            self.add(Claim::default()).await?;
        }
        let Claim { cluster_id, server_id, address, .. } = self.newest.clone();
        let holder = match &self.newest {
            claim if claim.is_vacancy() => Holder::Nobody,
            claim if claim.is_of_server() => Holder::Server { id: server_id, address },
            _ => Holder::Program,
        };
        Ok(WriterClaim { number: self.number, cluster_id, holder })
    }

    /// Reads the newest claim.
    pub(super) async fn refresh(&mut self) -> Result<()> {
        let begun = Moment::now();
        let mut next = self.number + 1;
        // A listing costs as much as a dozen gets, so it is the exception.
        if !self.is_recent() {
            next = self.list().await?.into_iter().fold(next, u64::max);
        }
        while let Some(claim) = self.get(next).await? {
            self.newest = claim;
            self.number = next;
            next += 1;
        }
        self.checked = Some(begun);
        Ok(())
    }

    /// Tries to add `claim` after `newest`. Afterwards `newest` is this claim, or that of a faster rival.
    pub(super) async fn add(&mut self, claim: Claim) -> Result<()> {
        let begun = Moment::now();
        let number = self.number + 1;
        let cluster_id = if self.number == 0 { random_id()? } else { self.newest.cluster_id.clone() };
        let claim = Claim { cluster_id, ..claim };
        let contents = claim.encode_to_vec().into();
        match self.location.objects.put_opts(&self.path(number), contents, PutMode::Create.into()).await {
            Ok(_) if self.is_recent() => {
                self.newest = claim;
                self.number = number;
                self.checked = Some(begun);
            }
            // A repeated put does not say whose claim the bucket has. A late one may have taken a deleted number.
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => self.refresh().await?,
            Err(error) => return Err(self.failed(&error)),
        }
        if self.number < number {
            let text = format!("{} has lost a new claim", self.store_name());
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        if number.is_multiple_of(CLAIMS_PER_CLEANUP)
            && let Err(error) = self.delete_old().await
        {
            warning!("old claims stay until a later writer deletes them: {error}");
        }
        Ok(())
    }

    /// Whether the last check is so recent that no cleanup can have deleted the claim after `newest`.
    fn is_recent(&self) -> bool {
        self.checked.is_some_and(|checked| checked.age() < LEASE)
    }

    async fn delete_old(&self) -> Result<()> {
        let old = self.list().await?.into_iter().filter(|number| number + KEPT <= self.number);
        let paths = Vec::from_iter(old.map(|number| Ok(self.path(number))));
        let mut deleted = self.location.objects.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed(&error)),
            }
        }
        Ok(())
    }

    /// The numbers of all claims.
    async fn list(&self) -> Result<Vec<u64>> {
        let listed = self.location.objects.list(Some(&self.folder())).try_collect::<Vec<_>>().await;
        let objects = listed.map_err(|error| self.failed(&error))?;
        Ok(objects.iter().filter_map(|object| object.location.filename()?.parse().ok()).collect())
    }

    async fn get(&self, number: u64) -> Result<Option<Claim>> {
        let download = async { self.location.objects.get(&self.path(number)).await?.bytes().await };
        let contents = match download.await {
            Ok(contents) => contents,
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) => return Err(self.failed(&error)),
        };
        Claim::decode(contents).map(Some).map_err(|_| self.damaged(number))
    }

    fn folder(&self) -> Path {
        self.location.prefix.clone().join("claims")
    }

    fn path(&self, number: u64) -> Path {
        self.folder().join(format!("{number:020}"))
    }

    fn failed(&self, error: &object_store::Error) -> Error {
        error::of_request(format!("cannot use the claims of {}", self.store_name()), error)
    }

    fn damaged(&self, number: u64) -> Error {
        let name = self.store_name();
        let text = format!("claim {number} of {name} is damaged; stop all writers, and delete claims/");
        Error::new(ErrorKind::Damaged, text)
    }
}

/// 16 random bytes.
pub(super) fn random_id() -> Result<Bytes> {
    let random = ring::rand::generate::<[u8; 16]>(&ring::rand::SystemRandom::new());
    let random = random.map_err(|_| error::internal("the system has no random numbers"))?;
    Ok(Bytes::copy_from_slice(&random.expose()))
}
