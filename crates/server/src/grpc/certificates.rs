//! Looks after the certificates of a running server.
//!
//! The gRPC listener calls [`monitor`] at its start. Once per second, a task then:
//!
//! 1. loads the files if they have changed, so that a renewal needs no restart;
//! 2. checks whether clients would accept the certificate of this server;
//! 3. warns of certificates that have expired or will soon: when the warnings change, and otherwise once a
//!    day.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::security::{CA, Credentials, NODE_CA, News, date};
use tokio::time::Instant;

use crate::host::{Host, spawn};

/// The pause between two checks of the files.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long before its expiry a certificate is reported.
const SOON_SECONDS: u64 = 30 * 86_400;
/// The pause before the same warnings about expiries are logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);

/// Warns of secrets that everybody can read, and starts the task that checks the certificates.
pub(super) fn monitor(host: Arc<Host>, credentials: Arc<Credentials>) {
    for path in credentials.open_to_all() {
        let path = path.display();
        tracing::warn!(%path, "every user of this machine can read this secret; restrict it with `chmod o-r`");
    }
    check_acceptance(&host, &credentials);
    spawn(async move {
        let mut logged_reminders = Vec::new();
        let mut logged_at = Instant::now();
        loop {
            reload(Arc::clone(&credentials)).await;
            check_acceptance(&host, &credentials);
            let due_reminders = reminders(&credentials);
            if due_reminders != logged_reminders || logged_at.elapsed() > REMINDER_INTERVAL {
                for text in &due_reminders {
                    host.telemetry.events.warn(text);
                }
                logged_reminders = due_reminders;
                logged_at = Instant::now();
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    });
}

/// Loads the files if they have changed, and logs the result.
async fn reload(credentials: Arc<Credentials>) {
    // The read gets a thread that may block, because the disk with the files may hang.
    let change = tokio::task::spawn_blocking(move || credentials.refresh()).await.unwrap_or_default();
    match change {
        Some(News::Replaced) => {
            tracing::info!("the certificates have changed; new connections use the new ones");
        }
        Some(News::Refused(why)) => {
            tracing::warn!(%why, "the certificates have changed and cannot be used; the old ones stay in use");
        }
        None => {}
    }
}

/// Records in the telemetry whether clients accept the certificate of this server, and logs a change.
fn check_acceptance(host: &Host, credentials: &Credentials) {
    let fault = credentials.refused_by_clients();
    if fault == host.certificate_fault() {
        return;
    }
    match &fault {
        Some(why) => {
            host.telemetry.events.warn(format!("clients refuse the certificate of this node: {why}"))
        }
        None => host.telemetry.events.info("clients accept the certificate of this node again"),
    }
    host.telemetry.certificate_fault.store(fault.map(Arc::new));
}

/// The warnings about all certificates that have expired or will soon.
fn reminders(credentials: &Credentials) -> Vec<String> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    credentials.expiries().iter().filter_map(|(path, expiry)| reminder(path, *expiry, now)).collect()
}

/// The warning about the certificate at `path`, if it has expired or will soon. Both times are in seconds
/// since 1970.
fn reminder(path: &Path, expiry: u64, now: u64) -> Option<String> {
    let is_ca = path.ends_with(CA) || path.ends_with(NODE_CA);
    let remedy = if is_ca {
        "change to a new CA, as `pentad certs --help` describes"
    } else {
        "make a new one with `pentad certs node`, or let your own CA make one; no restart is needed"
    };
    let path = path.display();
    match expiry.checked_sub(now) {
        None => Some(format!("{path} expired on {}; {remedy}", date(expiry))),
        Some(seconds_left) if seconds_left < SOON_SECONDS => {
            Some(format!("{path} expires on {}; {remedy}", date(expiry)))
        }
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_causes_a_warning_a_month_before_it_expires() {
        let path = Path::new("certs/node.crt");
        // This is a time on 2027-12-18.
        let expiry = 1_829_122_201;
        assert_eq!(reminder(path, expiry, expiry - SOON_SECONDS), None);
        let soon = reminder(path, expiry, expiry - SOON_SECONDS + 1).unwrap();
        assert!(soon.starts_with("certs/node.crt expires on 2027-12-18"), "{soon}");
        let over = reminder(path, expiry, expiry + 1).unwrap();
        assert!(over.starts_with("certs/node.crt expired on"), "{over}");
    }
}
