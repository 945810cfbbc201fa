//! An in-memory container for decrypted secrets.
//!
//! The memory is zeroized on drop, and the value cannot be cloned, compared, formatted or
//! serialized. The only way to read it is `expose`, which is easy to audit. Callers are responsible
//! for any copies they make.

use std::fmt;

use zeroize::Zeroizing;

pub struct Plaintext(Zeroizing<Vec<u8>>);

impl Plaintext {
    /// Copies the bytes. Prefer `From` if the buffer can be moved.
    pub fn copy_of(bytes: &[u8]) -> Self {
        Self(Zeroizing::new(bytes.to_vec()))
    }

    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

/// Takes ownership of the buffer. The entire allocation is zeroized on drop.
impl From<Vec<u8>> for Plaintext {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Zeroizing::new(bytes))
    }
}

impl From<String> for Plaintext {
    fn from(text: String) -> Self {
        text.into_bytes().into()
    }
}

impl From<Zeroizing<Vec<u8>>> for Plaintext {
    fn from(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(bytes)
    }
}

/// Redacts both the contents and the length, so that containing structs can safely derive `Debug`.
impl fmt::Debug for Plaintext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Plaintext(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails to compile if the type implements the trait, because the two impls become ambiguous.
    macro_rules! assert_is_not {
        ($type:ty: $($bound:path),+) => {$({
            trait Ambiguous<A> {
                fn chosen() {}
            }
            struct Has;
            impl<T: ?Sized> Ambiguous<()> for T {}
            impl<T: ?Sized + $bound> Ambiguous<Has> for T {}
            <$type as Ambiguous<_>>::chosen();
        })+};
    }

    #[test]
    fn cannot_be_cloned_formatted_or_serialized() {
        assert_is_not!(
            Plaintext: Clone, std::fmt::Display, serde::Serialize, AsRef<[u8]>, std::ops::Deref, ToString
        );
    }

    #[test]
    fn debug_output_is_redacted() {
        #[derive(Debug)]
        struct Holder {
            name: &'static str,
            plaintext: Plaintext,
        }
        let holder = Holder { name: "key", plaintext: Plaintext::from("hunter2".to_owned()) };
        assert_eq!(format!("{holder:?}"), r#"Holder { name: "key", plaintext: Plaintext(..) }"#);
        assert_eq!((holder.name, holder.plaintext.expose()), ("key", &b"hunter2"[..]));
    }
}
