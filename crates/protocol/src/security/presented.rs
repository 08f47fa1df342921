//! `PresentedCertificate`: a certificate that a node presents, checked as the other side would check it.
//!
//! A node uses this check to keep a good certificate when new files are bad, and to report that clients
//! refuse it. [`PresentedCertificate::fault`] works in three steps:
//!
//! 1. It verifies the certificate against the CAs that have not expired. If that passes, there is no fault.
//! 2. It looks for an expired CA that has signed the certificate, and names it as the fault.
//! 3. Otherwise the error of the first step is the fault, if it is a common one.
//!
//! Invariant: only defects that common TLS libraries refuse count as faults. A certificate that is merely
//! unusual may work for the clients of this node.

use std::io;
use std::path::PathBuf;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};

use super::credentials::{certificates, provider};
use super::fault::explain;
use super::files::CertFile;
use super::validity::{date, not_after};

/// A certificate with its chain, and the CAs that should have signed it.
pub(super) struct PresentedCertificate {
    path: PathBuf,
    /// The node's own certificate, followed by any intermediate certificates.
    chain: Vec<CertificateDer<'static>>,
    ca_path: PathBuf,
    /// The CAs in the file `ca_path`; empty if the node has no copy of that file.
    issuers: Vec<Issuer>,
}

/// The certificate of a CA.
struct Issuer {
    certificate: CertificateDer<'static>,
    /// The expiry in seconds since 1970; `None` if it cannot be read.
    not_after: Option<u64>,
}

impl Issuer {
    fn new(certificate: CertificateDer<'static>) -> Self {
        let not_after = not_after(&certificate);
        Self { certificate, not_after }
    }

    fn has_expired(&self, now: UnixTime) -> bool {
        self.not_after.is_some_and(|end| end < now.as_secs())
    }
}

impl PresentedCertificate {
    /// Parses the files of a certificate and of its CAs. The file `ca` may be missing.
    pub(super) fn of(certificate: &CertFile, ca: &CertFile) -> Result<Self, String> {
        let ca_certificates = if ca.exists() { certificates(ca)? } else { Vec::new() };
        let issuers = ca_certificates.into_iter().map(Issuer::new).collect();
        Ok(Self {
            path: certificate.path.clone(),
            chain: certificates(certificate)?,
            ca_path: ca.path.clone(),
            issuers,
        })
    }

    /// Why the other side refuses the certificate at the time `now`. `None` if no fault is known.
    pub(super) fn fault(&self, now: UnixTime) -> Option<String> {
        let (own_certificate, intermediates) = self.chain.split_first()?;
        let parsed = ParsedCertificate::try_from(own_certificate).ok()?;
        let algorithms = provider().signature_verification_algorithms.all;
        let verify_against = |issuers: &[&Issuer]| {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(issuers.iter().map(|issuer| issuer.certificate.clone()));
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots, intermediates, now, algorithms)
        };

        // OpenSSL and Go refuse an expired CA, although rustls does not look at its date.
        let (expired, valid): (Vec<&Issuer>, Vec<&Issuer>) =
            self.issuers.iter().partition(|issuer| issuer.has_expired(now));
        let Err(error) = verify_against(&valid) else { return None };

        for issuer in expired {
            if let Some(end) = issuer.not_after
                && verify_against(&[issuer]).is_ok()
            {
                return Some(format!("its CA in {} expired on {}", self.ca_path.display(), date(end)));
            }
        }

        let rustls::Error::InvalidCertificate(defect) = &error else { return None };
        if !self.is_commonly_refused(defect) {
            return None;
        }
        let ca_path = self.ca_path.display().to_string();
        let explanation = explain(&io::Error::other(error), &ca_path, None);
        Some(format!("{}: {explanation}", self.path.display()))
    }

    /// Whether common TLS libraries would refuse the certificate for `defect` too.
    fn is_commonly_refused(&self, defect: &CertificateError) -> bool {
        match defect {
            // Without a copy of the CA, the node cannot judge the signature.
            CertificateError::UnknownIssuer | CertificateError::BadSignature => !self.issuers.is_empty(),
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. }
            | CertificateError::InvalidPurpose
            | CertificateError::InvalidPurposeContext { .. } => true,
            _ => false,
        }
    }
}
