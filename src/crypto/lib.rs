//! Encrypts secrets at rest.
//!
//! Each secret is encrypted with its namespace's data key, and each data key is wrapped with a
//! master key. Master keys live in a file on each node (`--master-key-file`), so logs, snapshots
//! and backups contain only ciphertext.
//!
//! Both layers use AES-256-GCM with random nonces. An envelope consists of a format byte (currently
//! 1), a 12-byte nonce, the ciphertext and a 16-byte tag. The associated data binds each ciphertext
//! to its location, using big-endian integers and strings with an 8-byte length prefix. Sizes in
//! bytes are shown in parentheses:
//!
//! - Secret: `llm-config secret v1`, namespace, environment (1), key, version (8), data key version
//!   (4).
//! - Data key: `llm-config data key v1`, owner, version (4), master key ID (8).

mod digest;
mod envelope;
mod keyring;
mod master;
mod plaintext;
pub mod private_file;
mod rotation;
mod seal;

pub use digest::{DIGEST_OWNER, keyed_digest, name_of};
pub use envelope::Fault;
pub use keyring::{DataKey, DataKeys, KeyError, WrappedKey, unwrap, wrap};
pub use master::{
    KEYS_MAX, MasterKey, MasterKeyError, MasterKeyId, MasterKeys, generate_file, generate_key_text,
};
pub use plaintext::Plaintext;
pub use rotation::{Sealed, reseal};
pub use seal::{Place, SEALED_BYTES_MAX, SecretError, open, seal};
