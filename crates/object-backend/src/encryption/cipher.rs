//! Encrypts and decrypts one object, in Tink's streaming format `AES256_GCM_HKDF_4KB`.
//!
//! A segment has 4,096 bytes; the last one may be shorter. Each segment has an encrypted *body* and a tag, so
//! it can be decrypted and authenticated alone. The header takes its space from the first segment, so segment
//! n always begins at byte 4,096 n:
//!
//! ```text
//! segment 0   header 40 | body 4,040 | tag 16
//! segment 1   body 4,080             | tag 16
//! ```
//!
//! The key of an object is derived from the caller's key, the salt in the header, and the name of the object.
//! The nonce of a segment has its number, and says whether it is the last segment. So a renamed object,
//! swapped segments and a cut all fail the authentication. [`Sealer`] encrypts, and [`Cipher`] decrypts.
//!
//! Invariant: no key and nonce encrypt twice. Only a [`Sealer`] encrypts. It draws its own salt, counts its
//! own segments, and cannot be cloned.

use std::ops::Range;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf;

use crate::error::{self, Result};

pub(super) const SEGMENT_BYTES: usize = 4096;
/// The header has its own length in one byte, the salt, and the prefix of the nonces.
pub(super) const HEADER_BYTES: usize = 1 + SALT_BYTES + PREFIX_BYTES;
/// The first byte of every encrypted object: the length of the header.
pub(super) const FIRST_BYTE: u8 = 40;
const SALT_BYTES: usize = 32;
/// The random bytes with which all nonces of an object begin.
const PREFIX_BYTES: usize = 7;
const TAG_BYTES: usize = 16;
/// The bytes of a full segment before its tag.
const BODY_BYTES: usize = SEGMENT_BYTES - TAG_BYTES;

/// The length of the object that holds `plain` bytes.
pub(crate) fn stored_length(plain: u64) -> u64 {
    let without_tags = plain + HEADER_BYTES as u64;
    let segments = without_tags.div_ceil(BODY_BYTES as u64);
    without_tags + segments * TAG_BYTES as u64
}

/// The number of plain bytes in an object of `stored` bytes; `None` if no object has this length.
pub(super) fn plain_length(stored: u64) -> Option<u64> {
    let tag_bytes = stored.div_ceil(SEGMENT_BYTES as u64) * TAG_BYTES as u64;
    let plain = stored.checked_sub(tag_bytes + HEADER_BYTES as u64)?;
    (stored_length(plain) == stored).then_some(plain)
}

/// The offset in the object of the segment that holds the plain byte at `offset`.
pub(super) fn segment_start(offset: u64) -> u64 {
    let segment = offset.saturating_add(HEADER_BYTES as u64) / BODY_BYTES as u64;
    segment.saturating_mul(SEGMENT_BYTES as u64)
}

/// The number of plain bytes before the segment that begins at the stored offset `start`.
pub(super) fn plain_before(start: u64) -> u64 {
    let earlier_segments = start / SEGMENT_BYTES as u64;
    (earlier_segments * BODY_BYTES as u64).saturating_sub(HEADER_BYTES as u64)
}

/// The treatment of a segment that fails its authentication.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OnDamage {
    Fail,
    FillWithZeros,
}

/// The derived key and the header of one object. It decrypts segments of that object.
pub(super) struct Cipher {
    key: LessSafeKey,
    header: [u8; HEADER_BYTES],
}

impl Cipher {
    /// The cipher of the object `name`. `None` if `first_bytes`, the beginning of the object, has no header.
    pub(super) fn new(key: &[u8], name: &str, first_bytes: &[u8]) -> Option<Self> {
        let header: [u8; HEADER_BYTES] = *first_bytes.first_chunk()?;
        if header[0] != FIRST_BYTE {
            return None;
        }
        let salt = hkdf::Salt::new(hkdf::HKDF_SHA256, &header[1..=SALT_BYTES]);
        let extracted = salt.extract(key);
        let object_key = LessSafeKey::new(extracted.expand(&[name.as_bytes()], &AES_256_GCM).ok()?.into());
        Some(Self { key: object_key, header })
    }

    /// The nonce of a segment: the prefix from the header, the number of the segment in four bytes, and a
    /// flag for the last segment. `None` if the number does not fit, which happens beyond 16 TiB.
    fn nonce(&self, segment: u64, is_last: bool) -> Option<Nonce> {
        let mut nonce = [0; NONCE_LEN];
        nonce[..PREFIX_BYTES].copy_from_slice(&self.header[1 + SALT_BYTES..]);
        nonce[PREFIX_BYTES..NONCE_LEN - 1].copy_from_slice(&u32::try_from(segment).ok()?.to_be_bytes());
        nonce[NONCE_LEN - 1] = is_last.into();
        Some(Nonce::assume_unique_for_key(nonce))
    }

    /// Decrypts the consecutive whole segments in `bytes` in place, and returns their plain bytes. `None` if
    /// they are damaged.
    ///
    /// `to_object_end` runs from the stored offset of `bytes` to the stored length of the object. It gives
    /// each segment its number, and shows which segment is the last.
    pub(super) fn open(
        &self,
        mut bytes: Vec<u8>,
        to_object_end: Range<u64>,
        on_damage: OnDamage,
    ) -> Option<Vec<u8>> {
        let Range { start: first_offset, end: object_length } = to_object_end;
        let has_other_header = first_offset == 0 && !bytes.starts_with(&self.header);
        if bytes.is_empty() || has_other_header {
            return None;
        }
        // The plain bytes collect at the front of `bytes`, up to `plain_end`.
        let mut plain_end = 0;
        for start in (0..bytes.len()).step_by(SEGMENT_BYTES) {
            let end = bytes.len().min(start + SEGMENT_BYTES);
            let segment = (first_offset + start as u64) / SEGMENT_BYTES as u64;
            let body_start = if segment == 0 { HEADER_BYTES } else { start };
            let body_length = end.checked_sub(body_start + TAG_BYTES)?;
            let is_last = first_offset + end as u64 == object_length;
            let nonce = self.nonce(segment, is_last)?;
            // `open_within` decrypts the body within the window, and moves it to the start of the window.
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

pub(super) fn open_whole(key: &[u8], name: &str, bytes: Vec<u8>) -> Option<Vec<u8>> {
    let whole = 0..bytes.len() as u64;
    Cipher::new(key, name, &bytes)?.open(bytes, whole, OnDamage::Fail)
}

/// Encrypts one object from its start to its end.
pub(super) struct Sealer {
    cipher: Cipher,
    next_segment: u64,
}

/// Whether a part ends its object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Earlier,
    Last,
}

impl Sealer {
    pub(super) fn new(key: &[u8], name: &str) -> Result<Self> {
        let mut header = [FIRST_BYTE; HEADER_BYTES];
        fill_random(&mut header[1..])?;
        let cipher = Cipher::new(key, name, &header).expect("the header is valid");
        Ok(Self { cipher, next_segment: 0 })
    }

    /// Removes the plain bytes of `segments` full segments from the front of `pending`, and encrypts them.
    ///
    /// Returns `None` unless `pending` has at least one more byte. Without that byte, the final segment of
    /// the part might be the last of the object, which needs another nonce.
    pub(super) fn take_part(&mut self, pending: &mut Vec<u8>, segments: usize) -> Option<Vec<u8>> {
        let length = segments * BODY_BYTES - self.header().len();
        if pending.len() <= length {
            return None;
        }
        let later_bytes = pending.split_off(length);
        let part = std::mem::replace(pending, later_bytes);
        Some(self.seal(part, Part::Earlier))
    }

    /// Encrypts the last bytes of the object.
    pub(super) fn finish(mut self, bytes: Vec<u8>) -> Vec<u8> {
        self.seal(bytes, Part::Last)
    }

    /// The header that the next part begins with. It is empty after the first part.
    fn header(&self) -> &[u8] {
        if self.next_segment == 0 { &self.cipher.header } else { &[] }
    }

    /// Encrypts `bytes` in place, as the next segments.
    ///
    /// The header and the tags push each body towards the end of the buffer. So this works from the last
    /// segment to the first, and never overwrites plain bytes that it still needs.
    fn seal(&mut self, mut bytes: Vec<u8>, part: Part) -> Vec<u8> {
        let header = self.header();
        // The bytes before `plain_end` are not encrypted yet.
        let mut plain_end = bytes.len();
        let segments = (header.len() + plain_end).div_ceil(BODY_BYTES);
        let growth = header.len() + segments * TAG_BYTES;
        bytes.reserve_exact(growth);
        bytes.resize(plain_end + growth, 0);
        for number in (0..segments).rev() {
            // Move the body behind the header and the tags of the earlier segments.
            let plain_start = (number * BODY_BYTES).saturating_sub(header.len());
            let body_start = plain_start + header.len() + number * TAG_BYTES;
            bytes.copy_within(plain_start..plain_end, body_start);

            // Encrypt the body, and put its tag after it.
            let (body, behind) = bytes[body_start..].split_at_mut(plain_end - plain_start);
            let is_last = part == Part::Last && number == segments - 1;
            let nonce = self.cipher.nonce(self.next_segment + number as u64, is_last);
            let nonce = nonce.expect("no table or chunk has 16 TiB");
            let tag = self.cipher.key.seal_in_place_separate_tag(nonce, Aad::empty(), body);
            behind[..TAG_BYTES].copy_from_slice(tag.expect("a segment is short").as_ref());
            plain_end = plain_start;
        }
        bytes[..header.len()].copy_from_slice(header);
        self.next_segment += segments as u64;
        bytes
    }
}

/// Fills `bytes` from the random source of the operating system.
pub(crate) fn fill_random(bytes: &mut [u8]) -> Result<()> {
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), bytes)
        .map_err(|_| error::internal("the operating system gives no random bytes"))
}
