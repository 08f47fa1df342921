//! Explains why a TLS handshake failed, and how to fix it.
//!
//! The TLS library reports the defect of a certificate. An operator also needs to know whose certificate it
//! is, and which command replaces it. [`explain`] writes that text. It tells two main cases apart: this side
//! has refused the other side's certificate, or the other side has refused this side with an *alert*.
//!
//! The connector wraps the text in a [`Fault`]. The gRPC transport wraps the fault in errors of its own, and
//! [`Fault::of`] finds it there again.

use std::error::Error;
use std::fmt;
use std::io;

use rustls::{AlertDescription, CertificateError, InvalidMessage};

use super::validity::date;

/// The reason why a connection could not be encrypted, with the remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault(String);

impl Fault {
    pub(super) fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// The fault that caused a failed request: `error` itself, or one of its sources.
    pub fn of<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e Self> {
        let mut next = Some(error);
        while let Some(error) = next {
            if let Some(fault) = error.downcast_ref::<Self>() {
                return Some(fault);
            }
            next = error.source();
        }
        None
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for Fault {}

/// Explains `error`, which occurred in a handshake. `ca` is the path of the file that verifies the other
/// side's certificate. `ours` is the path of the node certificate that this side has presented, if any.
pub fn explain(error: &io::Error, ca: &str, ours: Option<&str>) -> String {
    let Some(error) = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) else {
        return format!("the connection could not be encrypted: {error}");
    };
    match error {
        rustls::Error::InvalidCertificate(defect) => explain_certificate(defect, ca),
        rustls::Error::AlertReceived(alert) => explain_alert(*alert, ours),
        // The first bytes of the answer are no TLS record.
        rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            "the node answers without encryption: it was started with --insecure. Leave the directory of certificates out, or start the \
             node with --certs"
                .to_owned()
        }
        rustls::Error::NoCertificatesPresented => "the other side presents no certificate".to_owned(),
        other => format!("the connection could not be encrypted: {other}"),
    }
}

/// Explains why this side has refused the other side's certificate.
fn explain_certificate(defect: &CertificateError, ca: &str) -> String {
    match defect {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            format!(
                "its certificate is not signed by the CA in {ca}; that file must be the one of this cluster"
            )
        }
        CertificateError::ExpiredContext { not_after, .. } => format!(
            "its certificate expired on {}; make a new one with `pentad certs node`",
            date(not_after.as_secs())
        ),
        CertificateError::Expired => {
            "its certificate has expired; make a new one with `pentad certs node`".to_owned()
        }
        CertificateError::NotValidYetContext { not_before, .. } => format!(
            "its certificate is valid from {} on; is the clock of this machine right?",
            date(not_before.as_secs())
        ),
        CertificateError::NotValidForNameContext { expected, presented } => format!(
            "its certificate is not valid for {}, but for {}; use one of these names, or make a certificate for that one with `pentad certs \
             node`",
            expected.to_str(),
            name_list(presented)
        ),
        CertificateError::NotValidForName => {
            "its certificate is not valid for this address; make one with `pentad certs node`".to_owned()
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "its certificate is for another purpose; a node's certificate must be valid for servers and clients"
                .to_owned()
        }
        other => format!("its certificate is not acceptable: {other}"),
    }
}

/// The names in a certificate, separated by commas.
fn name_list(names: &[String]) -> String {
    if names.is_empty() {
        return "no name at all".to_owned();
    }
    let plain_names: Vec<_> = names.iter().map(|name| plain_name(name)).collect();
    plain_names.join(", ")
}

/// The bare name in `DnsName("a")` or `IpAddress(10.0.0.1)`, the form that the TLS library prints.
fn plain_name(name: &str) -> &str {
    let inner = name.split_once('(').and_then(|(_, rest)| rest.strip_suffix(')'));
    inner.unwrap_or(name).trim_matches('"')
}

/// Explains the alert with which the other side has aborted the handshake. `ours` is the path of the node
/// certificate that this side has presented, if any.
fn explain_alert(alert: AlertDescription, ours: Option<&str>) -> String {
    let Some(ours) = ours else {
        return format!("the other side aborted the handshake ({alert:?})");
    };
    match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError | AlertDescription::BadCertificate => {
            format!(
                "the node does not accept {ours}: it is not signed by the CA in the node-ca.crt of that node"
            )
        }
        AlertDescription::CertificateExpired => {
            format!(
                "the node does not accept {ours}: it has expired. Make a new one with `pentad certs node`"
            )
        }
        alert => format!("the node does not accept {ours} ({alert:?})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The explanation of `error` for a program that connects as a node.
    fn explained(error: rustls::Error) -> String {
        explain(&io::Error::new(io::ErrorKind::InvalidData, error), "certs/ca.crt", Some("certs/node.crt"))
    }

    #[test]
    fn each_fault_names_its_cause_and_its_remedy() {
        let explain_defect = |defect| explained(rustls::Error::InvalidCertificate(defect));
        assert!(
            explain_defect(CertificateError::UnknownIssuer).contains("not signed by the CA in certs/ca.crt")
        );
        assert!(explain_defect(CertificateError::Expired).contains("`pentad certs node`"));
        let explain_received = |alert| explained(rustls::Error::AlertReceived(alert));
        assert!(explain_received(AlertDescription::UnknownCA).contains("does not accept certs/node.crt"));
        assert!(explain_received(AlertDescription::CertificateExpired).contains("expired"));
        let plain = explained(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType));
        assert!(plain.contains("--insecure"), "{plain}");
    }

    #[test]
    fn a_fault_is_found_below_other_errors() {
        let fault = Fault::new("its certificate has expired");
        let status = tonic::Status::from_error(Box::new(tonic::ConnectError(Box::new(fault))));
        assert!(Fault::of(&status).is_some());
        assert!(Fault::of(&tonic::Status::unavailable("gone")).is_none());
    }
}
