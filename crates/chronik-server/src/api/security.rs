//! The APIs of authentication, authorization and quotas: one file each.

mod acl_requests;
pub(super) mod create_acls;
pub(super) mod delete_acls;
pub(super) mod describe_acls;
