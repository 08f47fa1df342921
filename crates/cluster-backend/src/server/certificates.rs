//! The certificates of a running node: loads new files without a restart, and warns before certificates
//! expire.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pentad_client::security::{Credentials, News, date};

use crate::clock::Reading;
use crate::seams;

/// The pause between two checks of the files.
const LOOK: Duration = Duration::from_secs(1);
/// How long before its expiry a certificate is reported.
const SOON_SECONDS: u64 = 30 * 86_400;
/// The pause between two reports.
const REMIND: Duration = Duration::from_secs(86_400);

/// Loads new files as long as the node runs.
pub(super) fn keep(credentials: Arc<Credentials>) {
    for path in credentials.open_to_all() {
        let path = path.display();
        tracing::warn!(%path, "every user of this machine can read this secret; take the right away with `chmod o-r`");
    }
    seams::spawn(async move {
        let mut reminded = None;
        loop {
            let looked = Arc::clone(&credentials);
            // The disk with the files may hang.
            let news = tokio::task::spawn_blocking(move || looked.refresh()).await.unwrap_or_default();
            match news {
                Some(News::Replaced) => {
                    tracing::info!("the certificates have changed; new connections use the new ones");
                    reminded = None;
                }
                Some(News::Refused(why)) => {
                    tracing::warn!(%why, "the certificates have changed and cannot be used; the old ones go on");
                }
                None => {}
            }
            if reminded.is_none_or(|at: tokio::time::Instant| at.elapsed() > REMIND) {
                reminded = Some(tokio::time::Instant::now());
                remind(&credentials);
            }
            tokio::time::sleep(LOOK).await;
        }
    });
}

fn remind(credentials: &Credentials) {
    let now = Reading::now().wall_ns / 1_000_000_000;
    for (path, end) in credentials.expiries() {
        if let Some(text) = reminder(&path, end, now) {
            tracing::warn!("{text}");
        }
    }
}

/// The warning about a certificate that has expired or will soon.
fn reminder(path: &Path, end: u64, now: u64) -> Option<String> {
    let path = path.display();
    let renew = "make a new one with `pentad certs node`, or let your own CA make one; no restart is needed";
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
    fn a_certificate_is_spoken_of_a_month_before_its_end() {
        let (path, end) = (Path::new("certs/node.crt"), 1_829_122_201);
        assert_eq!(reminder(path, end, end - SOON_SECONDS), None);
        let soon = reminder(path, end, end - SOON_SECONDS + 1).unwrap();
        assert!(soon.starts_with("certs/node.crt expires on 2027-12-18"), "{soon}");
        let over = reminder(path, end, end + 1).unwrap();
        assert!(over.starts_with("certs/node.crt expired on"), "{over}");
    }
}
