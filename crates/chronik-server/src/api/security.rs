//! The APIs of authentication, authorization and quotas: one file each.

mod acl_requests;
pub(super) mod alter_client_quotas;
pub(super) mod alter_security;
pub(super) mod alter_user_scram_credentials;
pub(super) mod create_acls;
pub(super) mod delegation_tokens;
pub(super) mod delete_acls;
pub(super) mod describe_acls;
pub(super) mod describe_client_quotas;
pub(super) mod describe_security;
pub(super) mod describe_user_scram_credentials;
mod lock_out;
pub(super) mod record_copied_acls;
pub(super) mod sasl;
