//! The checks and changes of users and ACLs that the commands and the console share.
//!
//! Everything here uses Kafka's admin APIs, so it also works against Apache Kafka. Out of scope: Kafka's own clients,
//! whose requests a node takes as Kafka does.

mod authorizer;
mod copies;
mod names;
mod users;

pub use self::authorizer::{ALLOW_EVERYONE, SUPER_USERS, authorizer_config, opening_risk};
pub use self::copies::{Restrictions, redrive_default};
pub use self::names::{check_new_acl, check_new_user, parse_principal};
pub use self::users::{RemovedRights, check_deletion, delete_credentials, remove_rights};
