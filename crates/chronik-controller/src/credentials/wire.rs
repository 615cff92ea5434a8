//! The encoding of the records and requests about credentials.
//!
//! ```text
//! bytes:      length u32, content
//! credential: salt bytes, iterations i32, stored key bytes, server key bytes
//! token:      id, owner, requester, list of renewers, issued i64, expiry i64, max i64,
//!             digest bytes, SHA-256 credential, SHA-512 credential
//! record 35:  user, mechanism u8, option credential      record 38: token
//! record 36:  key bytes                                  record 39: token id
//! record 37:  user
//! ```

use std::sync::Arc;

use chronik_types::codec::{DecodeError, Reader, Writer};
use chronik_types::{Principal, Timestamp};

use super::{
    AlterScramCredentials, AlterToken, CreateAdmin, CredentialRecord, DelegationToken,
    ScramAlteration, ScramCredential, ScramCredentials, ScramMechanism, SecretBytes, TokenChange,
};

const SCRAM_CHANGED: u8 = 35;
const DECOY_KEY_SET: u8 = 36;
const ADMIN_CREATED: u8 = 37;
const TOKEN_CHANGED: u8 = 38;
const TOKEN_REMOVED: u8 = 39;

impl CredentialRecord {
    pub(crate) const FIRST_KIND: u8 = SCRAM_CHANGED;
    pub(crate) const LAST_KIND: u8 = TOKEN_REMOVED;

    pub(crate) const fn kind(&self) -> u8 {
        match self {
            Self::ScramChanged { .. } => SCRAM_CHANGED,
            Self::DecoyKeySet(_) => DECOY_KEY_SET,
            Self::AdminCreated(_) => ADMIN_CREATED,
            Self::TokenChanged(_) => TOKEN_CHANGED,
            Self::TokenRemoved(_) => TOKEN_REMOVED,
        }
    }

    pub(crate) const fn kind_name(kind: u8) -> Option<&'static str> {
        Some(match kind {
            SCRAM_CHANGED => "ScramCredentialChanged",
            DECOY_KEY_SET => "DecoyKeySet",
            ADMIN_CREATED => "AdminCreated",
            TOKEN_CHANGED => "DelegationTokenChanged",
            TOKEN_REMOVED => "DelegationTokenRemoved",
            _ => return None,
        })
    }

    pub(crate) fn write(&self, w: &mut Writer) {
        match self {
            Self::ScramChanged {
                user,
                mechanism,
                credential,
            } => {
                w.str(user);
                write_mechanism(w, *mechanism);
                w.option(credential.as_ref(), write_credential);
            }
            Self::DecoyKeySet(key) => write_secret(w, key),
            Self::AdminCreated(name) | Self::TokenRemoved(name) => w.str(name),
            Self::TokenChanged(token) => write_token(w, token),
        }
    }

    pub(crate) fn read(kind: u8, r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match kind {
            SCRAM_CHANGED => Self::ScramChanged {
                user: r.str()?,
                mechanism: read_mechanism(r)?,
                credential: r.option(read_credential)?,
            },
            DECOY_KEY_SET => Self::DecoyKeySet(read_secret(r)?),
            ADMIN_CREATED => Self::AdminCreated(r.str()?),
            TOKEN_CHANGED => Self::TokenChanged(read_token(r)?),
            TOKEN_REMOVED => Self::TokenRemoved(r.str()?),
            _ => return Err(invalid("credential record")),
        })
    }
}

impl AlterScramCredentials {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.list(self.alterations.iter(), |w, alteration| {
            w.str(&alteration.user);
            w.option(alteration.mechanism, write_mechanism);
            w.option(alteration.credential.as_ref(), write_credential);
        });
        write_secret(w, &self.decoy_key);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let alterations = r.list(|r| {
            Ok(ScramAlteration {
                user: r.str()?,
                mechanism: r.option(read_mechanism)?,
                credential: r.option(read_credential)?,
            })
        })?;
        Ok(Self {
            alterations,
            decoy_key: read_secret(r)?,
        })
    }
}

impl CreateAdmin {
    pub(crate) fn write(&self, w: &mut Writer) {
        w.str(&self.user);
        write_credentials(w, &self.credentials);
        write_secret(w, &self.decoy_key);
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self {
            user: r.str()?,
            credentials: read_credentials(r)?,
            decoy_key: read_secret(r)?,
        })
    }
}

impl AlterToken {
    pub(crate) fn write(&self, w: &mut Writer) {
        write_time(w, self.now);
        match &self.change {
            TokenChange::Create(token) => {
                w.u8(0);
                write_token(w, token);
            }
            TokenChange::SetExpiry {
                hmac_digest,
                principal,
                expiry,
            } => {
                w.u8(1);
                write_secret(w, hmac_digest);
                w.str(principal.as_str());
                w.option(*expiry, write_time);
            }
            TokenChange::RemoveExpired => w.u8(2),
        }
    }

    pub(crate) fn read(r: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let now = read_time(r)?;
        let change = match r.u8()? {
            0 => TokenChange::Create(read_token(r)?),
            1 => TokenChange::SetExpiry {
                hmac_digest: read_secret(r)?,
                principal: read_principal(r)?,
                expiry: r.option(read_time)?,
            },
            2 => TokenChange::RemoveExpired,
            _ => return Err(invalid("change of a delegation token")),
        };
        Ok(Self { now, change })
    }
}

const fn invalid(what: &'static str) -> DecodeError {
    DecodeError::Invalid { what }
}

fn write_secret(w: &mut Writer, secret: &SecretBytes) {
    w.sized(|w| w.bytes.extend_from_slice(&secret.0));
}

fn read_secret(r: &mut Reader<'_>) -> Result<SecretBytes, DecodeError> {
    Ok(SecretBytes(r.sized()?.rest().to_vec()))
}

fn write_mechanism(w: &mut Writer, mechanism: ScramMechanism) {
    w.u8(mechanism as u8);
}

fn read_mechanism(r: &mut Reader<'_>) -> Result<ScramMechanism, DecodeError> {
    let code = i8::try_from(r.u8()?).ok();
    code.and_then(ScramMechanism::from_code)
        .ok_or_else(|| invalid("SCRAM mechanism"))
}

fn write_credential(w: &mut Writer, credential: &ScramCredential) {
    write_secret(w, &credential.salt);
    w.i32(credential.iterations);
    write_secret(w, &credential.stored_key);
    write_secret(w, &credential.server_key);
}

fn read_credential(r: &mut Reader<'_>) -> Result<ScramCredential, DecodeError> {
    Ok(ScramCredential {
        salt: read_secret(r)?,
        iterations: r.i32()?,
        stored_key: read_secret(r)?,
        server_key: read_secret(r)?,
    })
}

fn write_credentials(w: &mut Writer, credentials: &ScramCredentials) {
    for credential in credentials {
        write_credential(w, credential);
    }
}

fn read_credentials(r: &mut Reader<'_>) -> Result<ScramCredentials, DecodeError> {
    Ok([read_credential(r)?, read_credential(r)?])
}

fn write_time(w: &mut Writer, time: Timestamp) {
    w.i64(time.as_millis());
}

fn read_time(r: &mut Reader<'_>) -> Result<Timestamp, DecodeError> {
    r.i64().map(Timestamp::from_millis)
}

fn read_principal(r: &mut Reader<'_>) -> Result<Principal, DecodeError> {
    Principal::parse(&r.str()?).ok_or_else(|| invalid("principal"))
}

fn write_token(w: &mut Writer, token: &DelegationToken) {
    w.str(&token.id);
    w.str(token.owner.as_str());
    w.str(token.requester.as_str());
    w.list(token.renewers.iter(), |w, renewer| w.str(renewer.as_str()));
    for time in [token.issued, token.expiry, token.max] {
        write_time(w, time);
    }
    write_secret(w, &token.hmac_digest);
    write_credentials(w, &token.credentials);
}

fn read_token(r: &mut Reader<'_>) -> Result<Arc<DelegationToken>, DecodeError> {
    Ok(Arc::new(DelegationToken {
        id: r.str()?,
        owner: read_principal(r)?,
        requester: read_principal(r)?,
        renewers: r.list(read_principal)?,
        issued: read_time(r)?,
        expiry: read_time(r)?,
        max: read_time(r)?,
        hmac_digest: read_secret(r)?,
        credentials: read_credentials(r)?,
    }))
}
