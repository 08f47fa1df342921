//! Reads the expiry and the common name of an X.509 certificate. `rustls` exposes neither.
//!
//! A certificate is encoded in DER: nested elements, each with a tag, a length and its contents. These parts
//! matter here (RFC 5280, section 4.1):
//!
//! ```text
//! certificate           SEQUENCE
//!   signed part         SEQUENCE
//!     version, serial   other tags
//!     algorithm         SEQUENCE
//!     issuer            SEQUENCE
//!     validity          SEQUENCE of two times: start and end
//!     subject           SEQUENCE of SETs of attributes
//!                       (an attribute is a SEQUENCE of an object identifier and a value)
//! ```
//!
//! Invariant: the common name decides access, so it comes from the subject that `webpki` finds. The verifier
//! of certificates uses the same parser.

use std::time::Duration;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{DateTime, Decode as _, Reader as _, SliceReader, Tag, Tagged as _};
use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

/// The start of an attribute with a common name: the object identifier 2.5.4.3 with its tag and length.
const COMMON_NAME: &[u8] = &[0x06, 3, 0x55, 4, 3];
/// The calendar repeats after an *era* of 400 years, which have 146,097 days.
const SECONDS_PER_ERA: u64 = 146_097 * 86_400;

/// The expiry of the certificate in `der`, in seconds since 1970-01-01 UTC. `None` if `der` is not a
/// certificate.
pub fn not_after(der: &[u8]) -> Option<u64> {
    let (certificate, _) = AnyRef::from_der_partial(der).ok()?;
    let signed_part = *elements(certificate.value(), Tag::Sequence)?.first()?;
    let [_algorithm, _issuer, validity, ..] = elements(signed_part, Tag::Sequence)?[..] else { return None };
    let (_start, encoded_end) = AnyRef::from_der_partial(validity).ok()?;
    // A time before 2050 is a `UtcTime`, and a later time is a `GeneralizedTime`.
    let end = match UtcTime::from_der(encoded_end) {
        Ok(time) => DateTime::from(time),
        Err(_) => DateTime::from(GeneralizedTime::from_der(encoded_end).ok()?),
    };
    Some(end.unix_duration().as_secs())
}

/// The common name of the subject; `None` unless there is exactly one.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let certificate = EndEntityCert::try_from(certificate).ok()?;
    let mut encoded_names = Vec::new();
    for attribute_set in elements(certificate.subject(), Tag::Set)? {
        for attribute in elements(attribute_set, Tag::Sequence)? {
            if let Some(encoded_name) = attribute.strip_prefix(COMMON_NAME) {
                encoded_names.push(encoded_name);
            }
        }
    }
    let [encoded_name] = encoded_names[..] else { return None };
    let name = AnyRef::from_der(encoded_name).ok()?;
    if !matches!(name.tag(), Tag::Utf8String | Tag::PrintableString) {
        return None;
    }
    String::from_utf8(name.value().to_vec()).ok()
}

/// Reads `der` as a series of elements, and returns the contents of those with `tag`. `None` if any element
/// is malformed.
fn elements(der: &[u8], tag: Tag) -> Option<Vec<&[u8]>> {
    let mut reader = SliceReader::new(der).ok()?;
    let mut contents = Vec::new();
    while !reader.is_finished() {
        let element = AnyRef::decode(&mut reader).ok()?;
        if element.tag() == tag {
            contents.push(element.value());
        }
    }
    Some(contents)
}

/// The day of a time in seconds since 1970, for example `2027-12-18`.
pub fn date(seconds: u64) -> String {
    // `DateTime` ends with the year 9999, so whole eras are taken out, and added to the year afterwards.
    let eras = seconds / SECONDS_PER_ERA;
    let time = DateTime::from_unix_duration(Duration::from_secs(seconds % SECONDS_PER_ERA))
        .expect("the first era ends before the year 9999");
    let year = u64::from(time.year()) + eras * 400;
    format!("{year:04}-{:02}-{:02}", time.month(), time.day())
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, date_time_ymd};

    use super::*;

    /// A certificate that ends on February 29 of `year`, at 09:30:01. Its subject has the value "shop" in
    /// each attribute of `subject`.
    fn certificate(year: i32, subject: &[DnType]) -> CertificateDer<'static> {
        let mut params = CertificateParams::default();
        let issuer = rcgen::Issuer::new(params.clone(), KeyPair::generate().unwrap());
        params.not_after = date_time_ymd(year, 2, 29) + Duration::from_secs(34_201);
        params.distinguished_name = Default::default();
        for kind in subject {
            params.distinguished_name.push(kind.clone(), "shop");
        }
        params.signed_by(issuer.key(), &issuer).unwrap().into()
    }

    #[test]
    fn the_end_of_a_certificate_is_read_in_both_forms() {
        // 2028 is encoded as a `UtcTime`, and 2056 as a `GeneralizedTime`.
        assert_eq!(not_after(&certificate(2028, &[])), Some(1_835_429_401));
        assert_eq!(not_after(&certificate(2056, &[])).map(date).as_deref(), Some("2056-02-29"));
    }

    #[test]
    fn only_a_single_common_name_of_the_subject_counts() {
        let name = |subject: &[DnType]| common_name(&certificate(2028, subject));
        assert_eq!(name(&[DnType::OrganizationName, DnType::CommonName]).as_deref(), Some("shop"));
        assert_eq!(name(&[DnType::OrganizationName]), None);
        // The custom type has the identifier of a common name, so this subject has two.
        assert_eq!(name(&[DnType::CommonName, DnType::CustomDnType(vec![2, 5, 4, 3])]), None);
    }

    #[test]
    fn f24_no_cut_certificate_is_read_beyond_its_end() {
        let whole = certificate(2028, &[DnType::CommonName]);
        for at in 0..whole.len() {
            assert_eq!((not_after(&whole[..at]), common_name(&whole[..at].into())), (None, None), "{at}");
            let mut changed = whole.to_vec();
            changed[at] = 0xff;
            // The result does not matter, as long as there is no panic.
            let _read = (not_after(&changed), common_name(&changed.into()));
        }
    }

    #[test]
    fn known_days_are_written_as_known() {
        // The start of 1970, a leap day, the last second of February in 2100, which is no leap year, and the
        // first day after the year 9999.
        let days = [0, 951_782_400, 4_107_542_399, 253_402_300_800].map(date);
        assert_eq!(days, ["1970-01-01", "2000-02-29", "2100-02-28", "10000-01-01"]);
    }
}
