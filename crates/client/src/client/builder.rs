//! `ClientBuilder`: the options of a client, with working defaults.

use std::time::Duration;

use pentad_protocol::InterfaceLimits;
use pentad_protocol::security::Security;
use pentad_protocol::wire::Failure;

use super::background::{Background, drive};
use super::discovery::connect;
use super::handle::Client;
use super::watch::ValueBuffer;

/// The options of a [`Client`].
///
/// ```no_run
/// use std::time::Duration;
///
/// # async fn example() -> Result<(), pentad_client::Failure> {
/// let client = pentad_client::Client::builder()
///     .deadline(Duration::from_secs(2))
///     .connect(["10.0.0.1:7421", "10.0.0.2:7421"])
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until it connects"]
pub struct ClientBuilder {
    pub(super) deadline: Duration,
    pub(super) attempt: Duration,
    pub(super) in_flight_bytes_max: u32,
    pub(super) limits: InterfaceLimits,
    pub(super) security: Option<Security>,
    pub(super) value_buffer: fn() -> Box<dyn ValueBuffer>,
}

impl Default for ClientBuilder {
    fn default() -> Self {
        Self {
            deadline: Duration::from_secs(10),
            attempt: Duration::from_secs(3),
            in_flight_bytes_max: 64 << 20,
            limits: InterfaceLimits::default(),
            security: None,
            value_buffer: || Box::new(Vec::new()),
        }
    }
}

impl ClientBuilder {
    /// The deadline of a call, including all its attempts. Default: 10 seconds.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// The time that one node has to respond before the client tries another. Default: 3 seconds. A leader
    /// that still reports its status keeps the call until the deadline, and so does an only node. After two timeouts
    /// of a call, the time doubles with each attempt.
    ///
    /// The client also drops a connection that has been silent for this time, and so loses its locks. It waits at
    /// least 4 seconds for that, and at most about a minute.
    pub fn attempt(mut self, attempt: Duration) -> Self {
        self.attempt = attempt;
        self
    }

    /// The bytes of calls in flight; further calls wait. Default: 64 MiB. Higher values bring nothing.
    pub fn in_flight_bytes_max(mut self, bytes: u32) -> Self {
        self.in_flight_bytes_max = bytes.max(1);
        self
    }

    /// Lowers the maximum length of values for `KvBackend`, in bytes. Longer values return `ValueTooLarge`.
    pub fn kv_value_bytes_max(mut self, bytes: usize) -> Self {
        self.limits.kv_value_bytes_max = bytes.min(InterfaceLimits::default().kv_value_bytes_max);
        self
    }

    /// The maximum number of live keys in the store for `KvBackend`. Beyond it, new keys return
    /// `QuotaExceeded`. Off by default.
    pub fn kv_keys_max(mut self, keys: u64) -> Self {
        self.limits.kv_keys_max = Some(keys);
        self
    }

    /// Encrypts the connections and authenticates the client. Nodes accept connections without this only from
    /// their own machine.
    pub fn security(mut self, security: Security) -> Self {
        self.security = Some(security);
        self
    }

    /// As [`ClientBuilder::security`], unless the builder has such settings already. The two are never merged, and a
    /// later call of `security` replaces these.
    pub fn default_security(mut self, security: Security) -> Self {
        self.security.get_or_insert(security);
        self
    }

    /// Replaces the memory in which watches collect a long value.
    #[doc(hidden)]
    pub fn value_buffer(mut self, new: fn() -> Box<dyn ValueBuffer>) -> Self {
        self.value_buffer = new;
        self
    }

    /// Connects to the cluster through the nodes at `addresses` (`host:port`). At least one of them must
    /// respond.
    ///
    /// Call this within a Tokio runtime, which has to outlive the client.
    ///
    /// # Errors
    ///
    /// If an address or a certificate file is invalid, no node responds, or the responding nodes share no
    /// protocol version with this client.
    pub async fn connect(
        self,
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Client, Failure> {
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        connect(self, &addresses, None).await
    }

    /// As [`ClientBuilder::connect`], but blocks, and needs no runtime. The client runs its connections on a thread of
    /// its own, which ends with the last clone. Any thread can call the five traits, [`Client::keyspace`] and
    /// [`Client::keys`]; the other methods need [`Client::drive`].
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::connect`].
    pub fn connect_blocking(
        self,
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Client, Failure> {
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        let background = Background::start()?;
        let runtime = background.handle.clone();
        pentad_keyspace::wait(drive(Some(&runtime), connect(self, &addresses, Some(background))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a builder that set only a deadline lost the certificates of the environment.
    #[test]
    fn only_explicit_security_replaces_the_default() {
        let builder = Client::builder().deadline(Duration::ZERO);
        let default = Security::new().certs("certs");
        assert_eq!(builder.clone().default_security(default.clone()).security, Some(default.clone()));
        assert_eq!(
            builder.security(Security::new()).default_security(default).security,
            Some(Security::new())
        );
    }
}
