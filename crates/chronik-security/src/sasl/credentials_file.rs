//! The format of `chronik.admin.credentials.file`: a version line, and one line for each SCRAM mechanism in the syntax
//! of RFC 5803. The salt and the keys are in Base64. Blank lines and lines that begin with `#` are ignored.
//!
//! ```text
//! version=1
//! SCRAM-SHA-256$ITERATIONS:SALT$STORED_KEY:SERVER_KEY
//! SCRAM-SHA-512$ITERATIONS:SALT$STORED_KEY:SERVER_KEY
//! ```

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chronik_controller::{ScramCredential, ScramCredentials, ScramMechanism, SecretBytes};

use super::keys;

const VERSION: &str = "version=1";

/// Returns the text of a file for this password, with new salts.
pub fn encode(password: &str) -> String {
    let mut text = format!(
        "# Salted SCRAM keys. They verify the admin's password, and do not contain it.\n{VERSION}\n"
    );
    for (mechanism, credential) in ScramMechanism::ALL
        .into_iter()
        .zip(keys::derive_new(password.as_bytes()))
    {
        let [salt, stored_key, server_key] = [
            credential.salt,
            credential.stored_key,
            credential.server_key,
        ]
        .map(|bytes| STANDARD.encode(bytes.0));
        text += &format!(
            "{}${}:{salt}${stored_key}:{server_key}\n",
            mechanism.name(),
            credential.iterations
        );
    }
    text
}

/// Parses a file. The error never quotes its content.
pub fn decode(text: &str) -> Result<ScramCredentials, String> {
    let lines: Vec<_> = text.lines().map(str::trim).collect();
    if !lines.contains(&VERSION) {
        return Err(format!(
            "it lacks the line {VERSION}; for a file with the password itself, use chronik.admin.password.file"
        ));
    }
    let [sha_256, sha_512] = ScramMechanism::ALL.map(|mechanism| {
        let credential = lines.iter().find_map(|line| parse_line(mechanism, line));
        credential.ok_or_else(|| format!("its line for {} is missing or damaged", mechanism.name()))
    });
    Ok([sha_256?, sha_512?])
}

fn parse_line(mechanism: ScramMechanism, line: &str) -> Option<ScramCredential> {
    let fields: Vec<_> = line
        .strip_prefix(mechanism.name())?
        .split(['$', ':'])
        .collect();
    let ["", iterations, salt, stored_key, server_key] = fields[..] else {
        return None;
    };
    let bytes = |text: &str| {
        STANDARD
            .decode(text)
            .ok()
            .filter(|bytes| !bytes.is_empty())
            .map(SecretBytes)
    };
    let key_bytes = keys::hash(mechanism, &[]).len();
    let key = |text: &str| bytes(text).filter(|key| key.0.len() == key_bytes);
    let allowed = ScramCredential::ITERATIONS_MIN..=ScramCredential::ITERATIONS_MAX;
    Some(ScramCredential {
        salt: bytes(salt)?,
        iterations: iterations
            .parse()
            .ok()
            .filter(|count| allowed.contains(count))?,
        stored_key: key(stored_key)?,
        server_key: key(server_key)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verifies(text: &str, password: &str) -> bool {
        let mut credentials = ScramMechanism::ALL.into_iter().zip(decode(text).unwrap());
        credentials.all(|(mechanism, stored)| {
            keys::derive(
                mechanism,
                password.as_bytes(),
                &stored.salt.0,
                stored.iterations,
            ) == stored
        })
    }

    #[test]
    fn a_new_file_verifies_only_its_password() {
        let text = encode("correct horse");
        assert!(verifies(&text, "correct horse"));
        assert!(!verifies(&text, "wrong horse"));
        assert!(!text.contains("horse"));
    }

    #[test]
    fn the_stored_sample_of_version_1_is_read_also_with_crlf() {
        let sample = include_str!("credentials-1.txt");
        assert!(verifies(sample, "pencil"));
        assert!(verifies(&sample.replace('\n', " \r\n"), "pencil"));
    }

    #[test]
    fn a_password_file_and_a_truncated_file_are_refused() {
        assert!(
            decode("pencil\n")
                .unwrap_err()
                .contains("chronik.admin.password.file")
        );
        let text = encode("pencil");
        assert!(
            decode(&text[..text.len() - 9])
                .unwrap_err()
                .contains("SCRAM-SHA-512")
        );
    }
}
