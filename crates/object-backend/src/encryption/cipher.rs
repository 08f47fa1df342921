//! Tink's streaming format `AES256_GCM_HKDF_4KB`: a header, and segments that each end with a tag.
//!
//! The header takes its space from the first segment, so segment n begins at byte 4,096 n of the object.
//!
//! Invariant: no key and nonce encrypt twice. Only a [`Sealer`] encrypts. It draws its own salt, counts its own
//! segments, and cannot be cloned.

use std::ops::Range;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf;

use crate::error::{Error, ErrorKind, Result};

pub(super) const SEGMENT_BYTES: usize = 4096;
/// The header has its own length in one byte, the salt, and the prefix of the nonces.
pub(super) const HEADER_BYTES: usize = 1 + SALT_BYTES + PREFIX_BYTES;
/// The first byte of every encrypted object.
pub(super) const FIRST_BYTE: u8 = 40;
const SALT_BYTES: usize = 32;
const PREFIX_BYTES: usize = 7;
const TAG_BYTES: usize = 16;
/// The bytes of a full segment before its tag.
const BODY_BYTES: usize = SEGMENT_BYTES - TAG_BYTES;

/// The length of the object that holds `plain` bytes.
pub(crate) fn stored_length(plain: u64) -> u64 {
    let bodies = plain + HEADER_BYTES as u64;
    bodies + bodies.div_ceil(BODY_BYTES as u64) * TAG_BYTES as u64
}

/// The number of plain bytes in an object of `stored` bytes; `None` if no object has this length.
pub(super) fn plain_length(stored: u64) -> Option<u64> {
    let tags = stored.div_ceil(SEGMENT_BYTES as u64) * TAG_BYTES as u64;
    let plain = stored.checked_sub(tags + HEADER_BYTES as u64)?;
    (stored_length(plain) == stored).then_some(plain)
}

/// The offset in the object of the segment that holds the plain byte at `offset`.
pub(super) fn segment_start(offset: u64) -> u64 {
    (offset.saturating_add(HEADER_BYTES as u64) / BODY_BYTES as u64).saturating_mul(SEGMENT_BYTES as u64)
}

/// The number of plain bytes before the segment that begins at `start`.
pub(super) fn plain_before(start: u64) -> u64 {
    (start / SEGMENT_BYTES as u64 * BODY_BYTES as u64).saturating_sub(HEADER_BYTES as u64)
}

/// The treatment of a segment that fails its authentication.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDamage {
    Fail,
    FillWithZeros,
}

/// Decrypts one object.
pub(super) struct Cipher {
    key: LessSafeKey,
    header: [u8; HEADER_BYTES],
}

impl Cipher {
    /// The cipher of the object `name`, which begins with `start`. `None` if that is no header.
    pub(super) fn new(key: &[u8], name: &str, start: &[u8]) -> Option<Self> {
        let header: [u8; HEADER_BYTES] = *start.first_chunk()?;
        if header[0] != FIRST_BYTE {
            return None;
        }
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, &header[1..=SALT_BYTES]).extract(key);
        let key = LessSafeKey::new(extracted.expand(&[name.as_bytes()], &AES_256_GCM).ok()?.into());
        Some(Self { key, header })
    }

    /// The nonce of a segment: the prefix from the header, the number, and a flag for the last segment. `None` beyond
    /// 16 TiB.
    fn nonce(&self, segment: u64, is_last: bool) -> Option<Nonce> {
        let mut nonce = [0; NONCE_LEN];
        nonce[..PREFIX_BYTES].copy_from_slice(&self.header[1 + SALT_BYTES..]);
        nonce[PREFIX_BYTES..NONCE_LEN - 1].copy_from_slice(&u32::try_from(segment).ok()?.to_be_bytes());
        nonce[NONCE_LEN - 1] = is_last.into();
        Some(Nonce::assume_unique_for_key(nonce))
    }

    /// Decrypts whole segments in place. `rest` reaches from their offset to the end of the object.
    pub(super) fn open(&self, mut bytes: Vec<u8>, rest: Range<u64>, on_damage: OnDamage) -> Option<Vec<u8>> {
        if bytes.is_empty() || (rest.start == 0 && !bytes.starts_with(&self.header)) {
            return None;
        }
        // Each segment moves towards the front, to the end of the plain bytes so far.
        let mut plain_end = 0;
        for start in (0..bytes.len()).step_by(SEGMENT_BYTES) {
            let end = bytes.len().min(start + SEGMENT_BYTES);
            let segment = (rest.start + start as u64) / SEGMENT_BYTES as u64;
            let body_start = if segment == 0 { HEADER_BYTES } else { start };
            let body_length = end.checked_sub(body_start + TAG_BYTES)?;
            let is_last = rest.start + end as u64 == rest.end;
            let nonce = self.nonce(segment, is_last)?;
            let window = &mut bytes[plain_end..end];
            let opened = self.key.open_within(nonce, Aad::empty(), window, body_start - plain_end..);
            if opened.is_err() {
                match on_damage {
                    OnDamage::Fail => return None,
                    OnDamage::FillWithZeros => bytes[plain_end..plain_end + body_length].fill(0),
                }
            }
            plain_end += body_length;
        }
        bytes.truncate(plain_end);
        Some(bytes)
    }
}

/// Decrypts a whole object.
pub(super) fn open_whole(key: &[u8], name: &str, bytes: Vec<u8>) -> Option<Vec<u8>> {
    let whole = 0..bytes.len() as u64;
    Cipher::new(key, name, &bytes)?.open(bytes, whole, OnDamage::Fail)
}

/// Encrypts one object from its start to its end.
pub(super) struct Sealer {
    cipher: Cipher,
    next_segment: u64,
}

impl Sealer {
    pub(super) fn new(key: &[u8], name: &str) -> Result<Self> {
        let mut header = [FIRST_BYTE; HEADER_BYTES];
        fill_random(&mut header[1..])?;
        let cipher = Cipher::new(key, name, &header).expect("the header is valid");
        Ok(Self { cipher, next_segment: 0 })
    }

    /// Removes the bytes of `segments` segments from `pending`, and encrypts them. Returns `None` unless a further
    /// byte follows, because the last segment has another nonce.
    pub(super) fn take_part(&mut self, pending: &mut Vec<u8>, segments: usize) -> Option<Vec<u8>> {
        let length = segments * BODY_BYTES - self.header().len();
        if pending.len() <= length {
            return None;
        }
        let rest = pending.split_off(length);
        Some(self.seal(std::mem::replace(pending, rest), false))
    }

    /// Encrypts the last bytes of the object.
    pub(super) fn finish(mut self, bytes: Vec<u8>) -> Vec<u8> {
        self.seal(bytes, true)
    }

    /// The header that the next part begins with. It is empty after the first part.
    fn header(&self) -> &[u8] {
        if self.next_segment == 0 { &self.cipher.header } else { &[] }
    }

    /// Encrypts `bytes` as the next segments. It works in place and from the back, because each segment moves towards
    /// the end.
    fn seal(&mut self, mut bytes: Vec<u8>, ends_object: bool) -> Vec<u8> {
        let header = self.header();
        let mut unsealed = bytes.len();
        let segments = (header.len() + unsealed).div_ceil(BODY_BYTES);
        let growth = header.len() + segments * TAG_BYTES;
        bytes.reserve_exact(growth);
        bytes.resize(unsealed + growth, 0);
        for number in (0..segments).rev() {
            let from = (number * BODY_BYTES).saturating_sub(header.len());
            let to = from + header.len() + number * TAG_BYTES;
            bytes.copy_within(from..unsealed, to);
            let (body, behind) = bytes[to..].split_at_mut(unsealed - from);
            let is_last = ends_object && number == segments - 1;
            let nonce = self.cipher.nonce(self.next_segment + number as u64, is_last);
            let nonce = nonce.expect("no table or chunk has 16 TiB");
            let tag = self.cipher.key.seal_in_place_separate_tag(nonce, Aad::empty(), body);
            behind[..TAG_BYTES].copy_from_slice(tag.expect("a segment is short").as_ref());
            unsealed = from;
        }
        bytes[..header.len()].copy_from_slice(header);
        self.next_segment += segments as u64;
        bytes
    }
}

/// Fills `bytes` from the random source of the operating system.
pub(super) fn fill_random(bytes: &mut [u8]) -> Result<()> {
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), bytes)
        .map_err(|_| Error::new(ErrorKind::Internal, "the operating system gives no random bytes"))
}
