//! Authenticated encryption with 32-byte keys. An envelope consists of a format byte, nonce,
//! ciphertext and tag.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use zeroize::{Zeroize as _, Zeroizing};

pub(super) const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 16;
const HEAD_BYTES: usize = 1 + NONCE_LEN;
/// The current envelope format version.
pub(super) const FORMAT: u8 = 1;
/// The number of bytes that an envelope adds to its content.
pub(super) const OVERHEAD_BYTES: usize = HEAD_BYTES + TAG_BYTES;

/// An unexpected failure in the random number generator or the cryptography library.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}; no data was encrypted or decrypted; check the health of the host")]
pub struct Fault(&'static str);

/// Key material. It is boxed so that moves don't leave copies behind that can't be zeroized.
pub(super) struct KeyBytes(Box<[u8; KEY_BYTES]>);

impl KeyBytes {
    pub(super) fn random() -> Result<Self, Fault> {
        let mut key = Self(Box::new([0; KEY_BYTES]));
        fill(key.0.as_mut_slice())?;
        Ok(key)
    }

    pub(super) fn copy_of(bytes: &[u8]) -> Option<Self> {
        let mut key = Self(Box::new([0; KEY_BYTES]));
        if bytes.len() != KEY_BYTES {
            return None;
        }
        key.0.copy_from_slice(bytes);
        Some(key)
    }

    pub(super) fn expose(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// Creates a cipher. The library zeroizes its copy of the key when the cipher is dropped.
    fn cipher(&self) -> Result<LessSafeKey, Fault> {
        let key = UnboundKey::new(&AES_256_GCM, self.0.as_slice())
            .map_err(|_| Fault("failed to initialize cipher"))?;
        Ok(LessSafeKey::new(key))
    }
}

impl Drop for KeyBytes {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for KeyBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyBytes(..)")
    }
}

fn fill(bytes: &mut [u8]) -> Result<(), Fault> {
    SystemRandom::new().fill(bytes).map_err(|_| Fault("failed to generate random bytes"))
}

/// The associated data for an envelope. Strings are length-prefixed so that the encoding is
/// unambiguous.
pub(super) struct Context(Vec<u8>);

impl Context {
    pub(super) fn new(label: &str) -> Self {
        Self(label.as_bytes().to_vec())
    }

    pub(super) fn text(mut self, text: &str) -> Self {
        self.0.extend((text.len() as u64).to_be_bytes());
        self.0.extend(text.as_bytes());
        self
    }

    pub(super) fn fixed<const N: usize>(mut self, bytes: [u8; N]) -> Self {
        self.0.extend(bytes);
        self
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DecryptError {
    Newer(u8),
    TooShort(usize),
    NotAuthentic,
    Fault(Fault),
}

impl From<Fault> for DecryptError {
    fn from(fault: Fault) -> Self {
        Self::Fault(fault)
    }
}

pub(super) fn encrypt(key: &KeyBytes, context: &Context, content: &[u8]) -> Result<Vec<u8>, Fault> {
    let mut nonce = [0; NONCE_LEN];
    fill(&mut nonce)?;
    encrypt_with_nonce(key, nonce, context, content)
}

/// Encrypts with an explicit nonce, which must never be reused with the same key. Outside of tests,
/// nonces are random and keys are rotated before 2^32 uses.
pub(super) fn encrypt_with_nonce(
    key: &KeyBytes,
    nonce: [u8; NONCE_LEN],
    context: &Context,
    content: &[u8],
) -> Result<Vec<u8>, Fault> {
    let cipher = key.cipher()?;
    // Zeroized on error. Allocate the full size up front, because reallocating would leave a copy
    // of the plaintext behind.
    let mut envelope = Zeroizing::new(Vec::with_capacity(content.len() + OVERHEAD_BYTES));
    envelope.push(FORMAT);
    envelope.extend_from_slice(&nonce);
    envelope.extend_from_slice(content);
    let tag = cipher
        .seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(context.0.as_slice()),
            &mut envelope[HEAD_BYTES..],
        )
        .map_err(|_| Fault("encryption failed"))?;
    envelope.extend_from_slice(tag.as_ref());
    Ok(std::mem::take(&mut *envelope))
}

pub(super) fn open(
    key: &KeyBytes,
    context: &Context,
    envelope: &[u8],
) -> Result<Zeroizing<Vec<u8>>, DecryptError> {
    match envelope.first() {
        Some(&format) if format > FORMAT => return Err(DecryptError::Newer(format)),
        // No release has ever written format 0.
        Some(0) => return Err(DecryptError::NotAuthentic),
        _ => {}
    }
    if envelope.len() < OVERHEAD_BYTES {
        return Err(DecryptError::TooShort(envelope.len()));
    }
    let (head, body) = envelope.split_at(HEAD_BYTES);
    let nonce = Nonce::try_assume_unique_for_key(&head[1..])
        .map_err(|_| DecryptError::TooShort(envelope.len()))?;
    let cipher = key.cipher()?;
    let mut content = Zeroizing::new(body.to_vec());
    let length = cipher
        .open_in_place(nonce, Aad::from(context.0.as_slice()), &mut content)
        .map_err(|_| DecryptError::NotAuthentic)?
        .len();
    content.truncate(length);
    Ok(content)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(byte: u8) -> KeyBytes {
        KeyBytes::copy_of(&[byte; KEY_BYTES]).unwrap()
    }

    fn context() -> Context {
        Context::new("label").text("a").text("bc").fixed(7u32.to_be_bytes())
    }

    fn flips(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> + '_ {
        (0..bytes.len() * 8).map(|bit| {
            let mut copy = bytes.to_vec();
            copy[bit / 8] ^= 1 << (bit % 8);
            copy
        })
    }

    #[test]
    fn round_trips() {
        let envelope = encrypt(&key(1), &context(), b"content").unwrap();
        assert_eq!(envelope.len(), 7 + OVERHEAD_BYTES);
        assert_eq!(envelope[0], FORMAT);
        assert!(!envelope.windows(7).any(|window| window == b"content"));
        assert_eq!(open(&key(1), &context(), &envelope).unwrap().as_slice(), b"content");
    }

    #[test]
    fn nonces_and_keys_are_random() {
        let make = || encrypt(&key(1), &context(), b"content").unwrap();
        assert_ne!(make()[1..HEAD_BYTES], make()[1..HEAD_BYTES], "nonces should be random");
        assert_ne!(KeyBytes::random().unwrap().expose(), KeyBytes::random().unwrap().expose());
    }

    #[test]
    fn detects_flipped_bit() {
        let envelope = encrypt(&key(1), &context(), b"content").unwrap();
        for flipped in flips(&envelope) {
            let error = open(&key(1), &context(), &flipped).unwrap_err();
            let expected = match flipped[0] {
                FORMAT | 0 => DecryptError::NotAuthentic,
                newer => DecryptError::Newer(newer),
            };
            assert_eq!(error, expected);
        }
        for flipped in flips(&context().0) {
            let error = open(&key(1), &Context(flipped), &envelope).unwrap_err();
            assert_eq!(error, DecryptError::NotAuthentic);
        }
        for flipped in flips(key(1).expose()) {
            let other = KeyBytes::copy_of(&flipped).unwrap();
            assert_eq!(
                open(&other, &context(), &envelope).unwrap_err(),
                DecryptError::NotAuthentic
            );
        }
    }

    #[test]
    fn detects_changed_length() {
        let envelope = encrypt(&key(1), &context(), b"content").unwrap();
        for length in 0..envelope.len() {
            let error = open(&key(1), &context(), &envelope[..length]).unwrap_err();
            let expected = if length < OVERHEAD_BYTES {
                DecryptError::TooShort(length)
            } else {
                DecryptError::NotAuthentic
            };
            assert_eq!(error, expected);
        }
        let long_envelope = [envelope.as_slice(), &[0]].concat();
        assert_eq!(
            open(&key(1), &context(), &long_envelope).unwrap_err(),
            DecryptError::NotAuthentic
        );
    }

    #[test]
    fn context_encoding_is_unambiguous() {
        let texts = |texts: [&str; 2]| Context::new("l").text(texts[0]).text(texts[1]).0;
        assert_ne!(texts(["ab", "c"]), texts(["a", "bc"]));
        assert_ne!(texts(["", "a"]), texts(["a", ""]));
        assert_ne!(texts(["a", "b"]), Context::new("l").text("ab").0);
    }

    #[test]
    fn rejects_wrong_key_length() {
        assert!(KeyBytes::copy_of(&[1; KEY_BYTES - 1]).is_none());
        assert!(KeyBytes::copy_of(&[1; KEY_BYTES + 1]).is_none());
        assert_eq!(format!("{:?}", key(1)), "KeyBytes(..)");
    }

    proptest! {
        #[test]
        fn round_trips_any_length(
            content in prop_oneof![
                proptest::collection::vec(any::<u8>(), 0..200),
                proptest::collection::vec(any::<u8>(), 10_000..10_040),
            ],
        ) {
            let envelope = encrypt(&key(1), &context(), &content).unwrap();
            prop_assert_eq!(envelope.len(), content.len() + OVERHEAD_BYTES);
            let result = open(&key(1), &context(), &envelope).unwrap();
            prop_assert_eq!(result.as_slice(), content.as_slice());
        }
    }
}
