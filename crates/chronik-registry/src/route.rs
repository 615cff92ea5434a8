//! Maps a method and a path to an operation. Authorization and request handling both use this parser, so they interpret
//! a path the same way.

use crate::content::Guid;
use crate::error::{Code, Error};
use crate::request::{Request, decode};
use crate::subject::{DEFAULT_CONTEXT, Subject};

pub(crate) struct Route {
    /// The context of the path prefix `/contexts/NAME`.
    pub(crate) context: Option<String>,
    pub(crate) endpoint: Endpoint,
}

pub(crate) enum Endpoint {
    Root,
    Types,
    ClusterId,
    ServerVersion,
    Associations,
    ListContexts,
    DeleteContext(Subject),
    ListSchemas,
    SchemaById(i32),
    TextById(i32),
    SubjectsById(i32),
    VersionsById(i32),
    SchemaByGuid(Guid),
    IdsByGuid(Guid),
    ListSubjects,
    Lookup(Subject),
    LatestWithMetadata(Subject),
    DeleteSubject(Subject),
    ListVersions(Subject),
    Register(Subject),
    GetVersion(Subject, Selector),
    GetText(Subject, Selector),
    ReferencedBy(Subject, Selector),
    DeleteVersion(Subject, Selector),
    TagVersion(Subject, Selector),
    CheckCompatibility(Subject, Option<Selector>),
    GetConfig(Subject),
    SetConfig(Subject),
    DeleteConfig(Subject),
    GetMode(Subject),
    SetMode(Subject),
    DeleteMode(Subject),
}

/// A version in a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selector {
    /// The highest version that is not soft-deleted.
    Latest,
    Number(i32),
}

impl Route {
    pub(crate) fn parse(request: &Request) -> Result<Self, Error> {
        let path = request.path.trim_matches('/');
        // Split into at most nine segments. No route has that many, so a longer path matches no route even though its
        // remainder stays unsplit.
        let segments = path.splitn(9, '/').filter(|_| !path.is_empty());
        let segments = segments.map(decode).collect::<Result<Vec<_>, _>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        if segments.contains(&"") {
            return Err(no_route());
        }
        let (context, segments) = match segments.as_slice() {
            ["contexts", name, rest @ ..] if !rest.is_empty() => (Some(context_name(name)?), rest),
            all => (None, all),
        };
        let within = context.as_deref().unwrap_or(DEFAULT_CONTEXT);
        let find = |method| endpoint(method, segments, within);
        let method = match request.method.as_str() {
            "HEAD" => "GET",
            method => method,
        };
        if let Some(endpoint) = find(method)? {
            return Ok(Self { context, endpoint });
        }
        let others = ["GET", "POST", "PUT", "DELETE"].map(find);
        if others.iter().all(|other| matches!(other, Ok(None))) {
            return Err(no_route());
        }
        Err(Code::MethodNotAllowed.with("HTTP 405 Method Not Allowed"))
    }
}

fn endpoint(method: &str, segments: &[&str], context: &str) -> Result<Option<Endpoint>, Error> {
    use Endpoint::*;
    let subject = |text: &str| Subject::parse_in(context, text);
    let scope = |rest: &[&str]| subject(rest.first().copied().unwrap_or_default());
    Ok(Some(match (method, segments) {
        ("GET" | "POST", []) => Root,
        ("GET", ["associations", "resources" | "subjects", ..]) => Associations,
        ("GET", ["v1", "metadata", "id"]) => ClusterId,
        ("GET", ["v1", "metadata", "version"]) => ServerVersion,
        ("GET", ["contexts"]) => ListContexts,
        ("DELETE", ["contexts", name]) => DeleteContext(Subject::new(&context_name(name)?, "")),
        ("GET", ["schemas"]) => ListSchemas,
        ("GET", ["schemas", "types"]) => Types,
        ("GET", ["schemas", "ids", n]) => SchemaById(id(n)?),
        ("GET", ["schemas", "ids", n, "schema"]) => TextById(id(n)?),
        ("GET", ["schemas", "ids", n, "subjects"]) => SubjectsById(id(n)?),
        ("GET", ["schemas", "ids", n, "versions"]) => VersionsById(id(n)?),
        ("GET", ["schemas", "guids", g]) => SchemaByGuid(guid(g)?),
        ("GET", ["schemas", "guids", g, "ids"]) => IdsByGuid(guid(g)?),
        ("GET", ["subjects"]) => ListSubjects,
        ("POST", ["subjects", s]) => Lookup(subject(s)),
        ("DELETE", ["subjects", s]) => DeleteSubject(subject(s)),
        ("GET", ["subjects", s, "metadata"]) => LatestWithMetadata(subject(s)),
        ("GET", ["subjects", s, "versions"]) => ListVersions(subject(s)),
        ("POST", ["subjects", s, "versions"]) => Register(subject(s)),
        ("GET", ["subjects", s, "versions", v]) => GetVersion(subject(s), selector(v)?),
        ("DELETE", ["subjects", s, "versions", v]) => DeleteVersion(subject(s), selector(v)?),
        ("POST", ["subjects", s, "versions", v, "tags"]) => TagVersion(subject(s), selector(v)?),
        ("GET", ["subjects", s, "versions", v, "schema"]) => GetText(subject(s), selector(v)?),
        ("GET", ["subjects", s, "versions", v, "referencedby"]) => {
            ReferencedBy(subject(s), selector(v)?)
        }
        ("POST", ["compatibility", "subjects", s, "versions"]) => {
            CheckCompatibility(subject(s), None)
        }
        ("POST", ["compatibility", "subjects", s, "versions", v]) => {
            CheckCompatibility(subject(s), Some(selector(v)?))
        }
        ("GET", ["config", rest @ ..]) if rest.len() < 2 => GetConfig(scope(rest)),
        ("PUT", ["config", rest @ ..]) if rest.len() < 2 => SetConfig(scope(rest)),
        ("DELETE", ["config", rest @ ..]) if rest.len() < 2 => DeleteConfig(scope(rest)),
        ("GET", ["mode", rest @ ..]) if rest.len() < 2 => GetMode(scope(rest)),
        ("PUT", ["mode", rest @ ..]) if rest.len() < 2 => SetMode(scope(rest)),
        ("DELETE", ["mode", rest @ ..]) if rest.len() < 2 => DeleteMode(scope(rest)),
        _ => return Ok(None),
    }))
}

/// Parses a context name that is written as `name`, `.name` or `:.name:`, and returns it as `.name`.
pub(crate) fn context_name(text: &str) -> Result<String, Error> {
    let name = text.trim_matches(':');
    if name.contains(':') {
        return Err(Code::InvalidSubject.with("The name of a context cannot contain a colon."));
    }
    Ok(format!(".{}", name.strip_prefix('.').unwrap_or(name)))
}

fn id(text: &str) -> Result<i32, Error> {
    text.parse().map_err(|_| no_route())
}

fn guid(text: &str) -> Result<Guid, Error> {
    Guid::parse(text).ok_or_else(Error::schema_not_found)
}

fn selector(text: &str) -> Result<Selector, Error> {
    match text.trim().parse() {
        Ok(-1) => Ok(Selector::Latest),
        Ok(number @ 1..) => Ok(Selector::Number(number)),
        _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
        _ => Err(Code::InvalidVersion.with(format!(
            "The version '{text}' is not valid: use a number from 1 to 2147483647, or 'latest'."
        ))),
    }
}

fn no_route() -> Error {
    Code::NoRoute.with("HTTP 404 Not Found")
}
