//! The server's side of SCRAM-SHA-256 (RFC 5802 and 7677), for one account. Pure.

use std::num::NonZeroU32;

use aws_lc_rs::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use aws_lc_rs::pbkdf2;
use base64::prelude::{BASE64_STANDARD, Engine};

pub const MECHANISM: &str = "SCRAM-SHA-256";
/// The default of MongoDB.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(15_000).unwrap();

/// The user that clients log in as.
pub struct Account {
    pub(crate) user: String,
    salt: String,
    salted_password: Key,
}

/// A login that waits for the client's final message.
pub(crate) struct Challenge {
    /// The server's first message.
    pub text: String,
    client_first: String,
    /// The client's final message without its proof.
    client_final: String,
    is_user_known: bool,
}

impl Account {
    /// `None` if the password is empty or has a character that SASLprep forbids. The salt must be random; the C driver
    /// accepts only one of 28 bytes.
    pub fn new(user: &str, password: &str, salt: [u8; 28]) -> Option<Account> {
        let password = stringprep::saslprep(password)
            .ok()
            .filter(|password| !password.is_empty())?;

        let mut salted = [0; SHA256_OUTPUT_LEN];
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            ITERATIONS,
            &salt,
            password.as_bytes(),
            &mut salted,
        );

        Some(Account {
            user: user.to_owned(),
            salt: BASE64_STANDARD.encode(salt),
            salted_password: Key::new(HMAC_SHA256, &salted),
        })
    }

    /// Answers the client's first message. An unknown user gets a challenge too, so that names cannot be probed.
    pub(crate) fn challenge(&self, message: &str, random: [u8; 24]) -> Option<Challenge> {
        // The message begins with a header. These two say that the login uses no channel binding.
        let (binding, client_first) = message.split_at_checked(3)?;
        if !matches!(binding, "n,," | "y,,") {
            return None;
        }

        let mut parts = client_first.split(',');
        let user = parts
            .next()?
            .strip_prefix("n=")?
            .replace("=2C", ",")
            .replace("=3D", "=");
        let nonce = parts.next()?.strip_prefix("r=")?.to_owned() + &BASE64_STANDARD.encode(random);

        Some(Challenge {
            text: format!("r={nonce},s={},i={ITERATIONS}", self.salt),
            client_first: client_first.to_owned(),
            client_final: format!("c={},r={nonce}", BASE64_STANDARD.encode(binding)),
            is_user_known: user == self.user,
        })
    }

    /// The server's final message, if the client's shows that it knows the password.
    pub(crate) fn verify(&self, challenge: &Challenge, message: &str) -> Option<String> {
        let Challenge {
            text,
            client_first,
            client_final,
            is_user_known,
        } = challenge;
        let proof = BASE64_STANDARD
            .decode(message.strip_prefix(client_final)?.strip_prefix(",p=")?)
            .ok()?;

        let sign = |key: &[u8]| {
            hmac::sign(
                &Key::new(HMAC_SHA256, key),
                format!("{client_first},{text},{client_final}").as_bytes(),
            )
        };

        // The proof is the client's key XOR its signature, so another XOR recovers the key.
        let stored_key = digest(&SHA256, hmac::sign(&self.salted_password, b"Client Key").as_ref());
        let client_key: Vec<u8> = proof
            .iter()
            .zip(sign(stored_key.as_ref()).as_ref())
            .map(|(a, b)| a ^ b)
            .collect();
        // This compares in constant time.
        hmac::verify(&self.salted_password, b"Client Key", &client_key).ok()?;

        let signature = sign(hmac::sign(&self.salted_password, b"Server Key").as_ref());
        is_user_known.then(|| format!("v={}", BASE64_STANDARD.encode(signature)))
    }
}
