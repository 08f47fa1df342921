//! `PresentedCertificate`: a certificate that a node presents, checked as the other side would check it.
//!
//! Invariant: only defects that common TLS libraries refuse count as faults. A certificate that is merely
//! unusual may work for the clients of this node.

use std::io;
use std::path::PathBuf;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError as Wrong, RootCertStore};

use super::credentials::{certificates, provider};
use super::fault::explain;
use super::files::CertFile;
use super::validity::{date, not_after};

/// A certificate with its chain, and the CAs that should have signed it.
pub(super) struct PresentedCertificate {
    path: PathBuf,
    chain: Vec<CertificateDer<'static>>,
    ca: PathBuf,
    /// The CAs with their expiries; empty if the node has no copy of them.
    issuers: Vec<(CertificateDer<'static>, Option<u64>)>,
}

impl PresentedCertificate {
    pub(super) fn of(certificate: &CertFile, ca: &CertFile) -> Result<Self, String> {
        let issuers = if ca.is_there() { certificates(ca)? } else { Vec::new() };
        let issuers = issuers.into_iter().map(|issuer| (issuer.clone(), not_after(&issuer))).collect();
        Ok(Self {
            path: certificate.path.clone(),
            chain: certificates(certificate)?,
            ca: ca.path.clone(),
            issuers,
        })
    }

    /// Why the other side refuses the certificate at the time `now`.
    pub(super) fn fault(&self, now: UnixTime) -> Option<String> {
        let (first, intermediates) = self.chain.split_first()?;
        let parsed = ParsedCertificate::try_from(first).ok()?;
        // OpenSSL and Go refuse an expired CA, although rustls does not look at its date.
        let has_expired = |end: &Option<u64>| end.is_some_and(|end| end < now.as_secs());
        let (expired, valid): (Vec<_>, Vec<_>) = self.issuers.iter().partition(|(_, end)| has_expired(end));
        let algorithms = provider().signature_verification_algorithms.all;
        let verify = |issuers: &[&(CertificateDer<'static>, Option<u64>)]| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(issuers.iter().map(|(issuer, _)| issuer.clone()));
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, algorithms)
        };
        let error = verify(&valid).err()?;
        if let Some((_, Some(end))) = expired.iter().find(|issuer| verify(&[issuer]).is_ok()) {
            return Some(format!("its CA in {} expired on {}", self.ca.display(), date(*end)));
        }
        let rustls::Error::InvalidCertificate(wrong) = &error else { return None };
        let is_fault = match wrong {
            Wrong::UnknownIssuer | Wrong::BadSignature => !self.issuers.is_empty(),
            Wrong::Expired
            | Wrong::ExpiredContext { .. }
            | Wrong::NotValidYet
            | Wrong::NotValidYetContext { .. }
            | Wrong::InvalidPurpose
            | Wrong::InvalidPurposeContext { .. } => true,
            _ => false,
        };
        let ca = self.ca.display().to_string();
        is_fault.then(|| format!("{}: {}", self.path.display(), explain(&io::Error::other(error), &ca, None)))
    }
}
