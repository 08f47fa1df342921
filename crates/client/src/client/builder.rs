//! `ClientBuilder`: the options of a client, with working defaults.
//!
//! A user gets a builder from `Client::builder`, sets options, and ends with `connect` or `connect_blocking`.
//! The client keeps the builder as its settings, so the other files of the client read these fields.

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
    /// The time for a whole call.
    pub(super) deadline: Duration,
    /// The time for one attempt of a call, at one node.
    pub(super) attempt: Duration,
    pub(super) in_flight_bytes_max: u32,
    /// The limits of the `KvBackend` interface.
    pub(super) limits: InterfaceLimits,
    /// `None` until the user chooses, so that `default_security` can see whether there was a choice.
    pub(super) security: Option<Security>,
    /// Creates the buffer in which a watch collects a long value.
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

    /// The time that one node has to respond before the client tries another. Default: 3 seconds. The time
    /// doubles with the second timeout of a call, and with each further one.
    ///
    /// In two cases the client keeps waiting until the deadline instead: if the node is the leader and still
    /// reports its status, and if there is no other node.
    ///
    /// The client also drops a connection that has been silent for this time, and so loses its locks. It
    /// waits at least 4 seconds before it does that, and at most about a minute.
    pub fn attempt(mut self, attempt: Duration) -> Self {
        self.attempt = attempt;
        self
    }

    /// The most bytes of calls in flight at once. Further calls wait. Default: 64 MiB. A higher limit brings
    /// no gain.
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

    /// Encrypts the connections and authenticates the client. Nodes accept unencrypted connections only from
    /// their own machine.
    pub fn security(mut self, security: Security) -> Self {
        self.security = Some(security);
        self
    }

    /// Sets the security settings, unless the builder has some already. A later call of
    /// [`ClientBuilder::security`] replaces them as a whole: two sets of settings are never merged.
    pub fn default_security(mut self, security: Security) -> Self {
        self.security.get_or_insert(security);
        self
    }

    /// Sets the function that creates the buffer in which a watch collects a long value. By default the
    /// buffer is in memory.
    #[doc(hidden)]
    pub fn value_buffer(mut self, new: fn() -> Box<dyn ValueBuffer>) -> Self {
        self.value_buffer = new;
        self
    }

    /// Connects to the cluster through the nodes at `addresses` (`host:port`). At least one of them must
    /// respond.
    ///
    /// Call this within a Tokio runtime, which has to outlive the client. After its end, the calls that need
    /// it fail at once with [`Stopped`](crate::FailureKind::Stopped).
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
        let background = None;
        connect(self, &addresses, background).await
    }

    /// Connects like [`ClientBuilder::connect`], but blocks, and needs no runtime. The client runs its
    /// connections on a thread of its own, which ends when the last clone of the client is dropped.
    ///
    /// Any thread can call [`Client::keyspace`] and the methods of the five traits in
    /// `pentad-traits`. Pass the futures of the other methods through [`Client::drive`].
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
        // This thread polls the future, and the private runtime does its I/O.
        let connecting = connect(self, &addresses, Some(background));
        pentad_keyspace::wait(drive(Some(&runtime), connecting))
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

        let without_choice = builder.clone().default_security(default.clone());
        assert_eq!(without_choice.security, Some(default.clone()));

        // Even empty settings are a choice.
        let with_choice = builder.security(Security::new()).default_security(default);
        assert_eq!(with_choice.security, Some(Security::new()));
    }
}
