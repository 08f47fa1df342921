//! The certificates of a running node: loads new files without a restart, warns before certificates expire,
//! and notices when clients refuse them.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::security::{CA, Credentials, NODE_CA, News, date};
use tokio::time::Instant;

use crate::host::{Host, spawn};

/// The pause between two checks of the files.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long before its expiry a certificate is reported.
const SOON_SECONDS: u64 = 30 * 86_400;
/// The pause between two reports.
const REMINDER_INTERVAL: Duration = Duration::from_secs(86_400);

/// Loads new files and checks the certificates as long as the node runs.
pub(super) fn keep(host: Arc<Host>, credentials: Arc<Credentials>) {
    for path in credentials.open_to_all() {
        let path = path.display();
        tracing::warn!(%path, "every user of this machine can read this secret; restrict it with `chmod o-r`");
    }
    check(&host, &credentials);
    spawn(async move {
        let mut reminded = Vec::new();
        let mut reminded_at = Instant::now();
        loop {
            let checked = Arc::clone(&credentials);
            // The disk with the files may hang.
            let news = tokio::task::spawn_blocking(move || checked.refresh()).await.unwrap_or_default();
            match news {
                Some(News::Replaced) => {
                    tracing::info!("the certificates have changed; new connections use the new ones");
                }
                Some(News::Refused(why)) => {
                    tracing::warn!(%why, "the certificates have changed and cannot be used; the old ones stay in use");
                }
                None => {}
            }
            check(&host, &credentials);
            let due = reminders(&credentials);
            if due != reminded || reminded_at.elapsed() > REMINDER_INTERVAL {
                for text in &due {
                    host.telemetry.events.warn(text);
                }
                reminded = due;
                reminded_at = Instant::now();
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    });
}

/// Notes whether clients accept the certificate, and logs a change.
fn check(host: &Host, credentials: &Credentials) {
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

fn reminders(credentials: &Credentials) -> Vec<String> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    credentials.expiries().iter().filter_map(|(path, end)| reminder(path, *end, now)).collect()
}

/// The warning about a certificate that has expired or will soon.
fn reminder(path: &Path, end: u64, now: u64) -> Option<String> {
    let renew = match path.ends_with(CA) || path.ends_with(NODE_CA) {
        true => "change to a new CA, as `pentad certs --help` describes",
        false => "make a new one with `pentad certs node`, or let your own CA make one; no restart is needed",
    };
    let path = path.display();
    match end.checked_sub(now) {
        None => Some(format!("{path} expired on {}; {renew}", date(end))),
        Some(left) if left < SOON_SECONDS => Some(format!("{path} expires on {}; {renew}", date(end))),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_causes_a_warning_a_month_before_it_expires() {
        let path = Path::new("certs/node.crt");
        let end = 1_829_122_201;
        assert_eq!(reminder(path, end, end - SOON_SECONDS), None);
        let soon = reminder(path, end, end - SOON_SECONDS + 1).unwrap();
        assert!(soon.starts_with("certs/node.crt expires on 2027-12-18"), "{soon}");
        let over = reminder(path, end, end + 1).unwrap();
        assert!(over.starts_with("certs/node.crt expired on"), "{over}");
    }
}
