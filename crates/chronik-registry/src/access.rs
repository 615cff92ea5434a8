//! Decides which permission a request needs. In every context, the subjects `T-key` and `T-value` use the ACLs of the
//! topic `T`, and any other subject uses the ACLs of a topic with the same name. The settings of a context use the
//! cluster's ACLs. Changing a mode also uses the cluster's ACLs, even for a single subject, because in IMPORT mode a
//! request chooses its schema id, and ids are shared by the whole context.

use crate::request::Request;
use crate::route::{Endpoint, Route};
use crate::subject::Subject;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// Whether the request can write records.
    pub writes: bool,
    pub right: Right,
    /// The operation's name in the audit log.
    pub action: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Right {
    /// Any authenticated caller. The response shows only subjects that the caller may read.
    Login,
    Topic(String, Operation),
    Cluster(Operation),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// On a topic, the ACL operation Read or Write. On the cluster, DescribeConfigs.
    Read,
    Write,
    Delete,
    AlterConfigs,
}

/// Returns the permission that a request needs, which depends only on its method and path.
pub fn access(request: &Request) -> Access {
    use Endpoint::*;
    use Operation::{AlterConfigs, Delete, Read, Write};
    let Ok(route) = Route::parse(request) else {
        return login("UnknownRegistryRequest");
    };
    match &route.endpoint {
        Root | Types | ClusterId | ServerVersion | Associations => login("DescribeRegistry"),
        ListContexts => login("ListContexts"),
        ListSubjects => login("ListSubjects"),
        ListSchemas => login("ListSchemas"),
        SchemaById(_) | TextById(_) | SubjectsById(_) | VersionsById(_) | SchemaByGuid(_)
        | IdsByGuid(_) => login("GetSchema"),
        GetVersion(subject, _)
        | GetText(subject, _)
        | ReferencedBy(subject, _)
        | LatestWithMetadata(subject) => on(subject, Read, "GetSchema"),
        ListVersions(subject) => on(subject, Read, "ListSchemaVersions"),
        Lookup(subject) => on(subject, Read, "LookUpSchema"),
        CheckCompatibility(subject, _) => on(subject, Read, "CheckSchemaCompatibility"),
        Register(subject) | TagVersion(subject, _) => on(subject, Write, "RegisterSchema"),
        DeleteSubject(subject) => on(subject, Delete, "DeleteSubject"),
        DeleteVersion(subject, _) => on(subject, Delete, "DeleteSchemaVersion"),
        DeleteContext(context) => on(context, AlterConfigs, "DeleteContext"),
        GetConfig(scope) => on(scope, Read, "GetSchemaConfig"),
        SetConfig(scope) => on(scope, AlterConfigs, "SetSchemaConfig"),
        DeleteConfig(scope) => on(scope, AlterConfigs, "DeleteSchemaConfig"),
        GetMode(scope) => on(scope, Read, "GetSchemaMode"),
        SetMode(scope) => on(&scope.whole_context(), AlterConfigs, "SetSchemaMode"),
        DeleteMode(scope) => on(&scope.whole_context(), AlterConfigs, "DeleteSchemaMode"),
    }
}

fn login(action: &'static str) -> Access {
    Access {
        writes: false,
        right: Right::Login,
        action,
    }
}

fn on(scope: &Subject, operation: Operation, action: &'static str) -> Access {
    let right = if scope.is_context() {
        Right::Cluster(operation)
    } else {
        Right::Topic(scope.topic().to_owned(), operation)
    };
    Access {
        writes: operation != Operation::Read,
        right,
        action,
    }
}
