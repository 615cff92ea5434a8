//! Finds the target of a `$ref` in the schema and its declared references.
//!
//! Out of scope: any other source of schemas. A URI is only used as a name and is never fetched.

use std::collections::BTreeMap;

use jsonschema::{Uri, uri};
use percent_encoding::percent_decode_str;

use crate::json::Json;

/// Longer URIs are ignored, so that many relative `$id`s cannot each copy a long base URI.
const URI_BYTES_MAX: usize = 1024;

/// Keywords whose value is data, in which `$id` means nothing.
const DATA: [&str; 4] = ["const", "default", "enum", "examples"];

/// Keywords whose value maps names to subschemas.
const MAPS: [&str; 6] = [
    "$defs",
    "definitions",
    "dependencies",
    "dependentSchemas",
    "patternProperties",
    "properties",
];

/// An accept-all schema that stands in for the meta-schemas of json-schema.org. Schemas use `$ref` to point to a
/// meta-schema without declaring it as a schema reference.
static ANYTHING: Json = Json::Bool(true);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

impl Draft {
    fn declared_in(json: &Json) -> Option<Self> {
        let (_, path) = json
            .get("$schema")?
            .as_str()?
            .split_once("//json-schema.org/")?;
        match path.trim_end_matches('#') {
            "draft-04/schema" => Some(Self::V4),
            "draft-06/schema" => Some(Self::V6),
            "draft-07/schema" => Some(Self::V7),
            "draft/2019-09/schema" => Some(Self::V2019),
            "draft/2020-12/schema" => Some(Self::V2020),
            _ => None,
        }
    }
}

/// A subschema and the resource that it belongs to.
#[derive(Clone, Copy)]
pub(super) struct Located<'a> {
    pub(super) json: &'a Json,
    resource: usize,
}

/// A document, or a subschema with an `$id`.
struct Resource<'a> {
    json: &'a Json,
    base: Option<Uri<String>>,
    draft: Draft,
    /// The index of the resource for the whole document that contains this resource.
    document: usize,
}

#[derive(Default)]
pub(super) struct Resolver<'a> {
    /// The first resource is the schema itself.
    resources: Vec<Resource<'a>>,
    by_name: BTreeMap<&'a str, usize>,
    by_uri: BTreeMap<String, usize>,
    by_address: BTreeMap<*const Json, usize>,
    anchors: BTreeMap<(usize, &'a str), &'a Json>,
}

impl<'a> Resolver<'a> {
    pub(super) fn new(root: &'a Json, imports: &'a [(&'a str, Json)]) -> Self {
        let mut resolver = Self::default();
        resolver.add_document(root, uri::from_str("/").ok(), Draft::V7);
        let Resource { base, draft, .. } = &resolver.resources[0];
        let base = base.clone();
        let draft = *draft;
        for (name, json) in imports {
            let resource = resolver.resources.len();
            let uri = join(base.as_ref(), name);
            resolver.by_name.entry(name).or_insert(resource);
            resolver.name_resource(uri.as_ref(), resource);
            resolver.add_document(json, uri, draft);
        }
        resolver
    }

    pub(super) fn root(&self) -> Located<'a> {
        self.start(0)
    }

    pub(super) fn draft(&self, at: Located<'a>) -> Draft {
        self.resources[at.resource].draft
    }

    /// Locates `json`, which must be a value within `parent`.
    pub(super) fn child(&self, parent: Located<'a>, json: &'a Json) -> Located<'a> {
        let own = self.by_address.get(&std::ptr::from_ref(json));
        let resource = own.copied().unwrap_or(parent.resource);
        Located { json, resource }
    }

    pub(super) fn resolve(&self, from: Located<'a>, reference: &str) -> Option<Located<'a>> {
        let (name, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let here = &self.resources[from.resource];
        if name.is_empty() {
            // Look in the current resource first, and then in the whole document. The fallback is needed because schema
            // generators give nested schemas an id but still use `#` to mean the whole document.
            let found = self.find(from.resource, fragment);
            return found.or_else(|| self.find(here.document, fragment));
        }
        if let Some(resource) = self.by_name.get(reference) {
            return Some(self.start(*resource));
        }
        let resource = self.by_name.get(name).or_else(|| {
            let by_uri = join(here.base.as_ref(), name);
            let by_uri = by_uri.and_then(|uri| self.by_uri.get(uri.as_str()));
            by_uri.or_else(|| self.by_name.get(name.strip_prefix("./")?))
        });
        match resource {
            Some(resource) => self.find(*resource, fragment),
            None => is_meta_schema(name).then(|| self.child(from, &ANYTHING)),
        }
    }

    /// Resolves a `$dynamicRef` or `$recursiveRef`. The dynamic scope is approximated: it holds the registered schema
    /// and the resource that contains the reference, but no resources in between.
    pub(super) fn resolve_dynamic(
        &self,
        from: Located<'a>,
        reference: &str,
    ) -> Option<Located<'a>> {
        let target = self.resolve(from, reference)?;
        let (_, fragment) = reference.split_once('#').unwrap_or_default();
        let is_dynamic = |at: &Located| match fragment {
            "" => at.json.get("$recursiveAnchor") == Some(&Json::Bool(true)),
            name => at.json.get("$dynamicAnchor").and_then(Json::as_str) == Some(name),
        };
        let outermost = self.find(0, fragment);
        let outermost = outermost.filter(|outermost| is_dynamic(outermost) && is_dynamic(&target));
        Some(outermost.unwrap_or(target))
    }

    fn start(&self, resource: usize) -> Located<'a> {
        let json = self.resources[resource].json;
        Located { json, resource }
    }

    /// Finds the subschema that `fragment` names within a resource. `fragment` is a JSON Pointer or the name of an
    /// anchor.
    fn find(&self, resource: usize, fragment: &str) -> Option<Located<'a>> {
        let fragment = percent_decode_str(fragment).decode_utf8().ok()?;
        let start = self.start(resource);
        if fragment.is_empty() {
            return Some(start);
        }
        let pointed = fragment.strip_prefix('/').and_then(|pointer| {
            pointer.split('/').try_fold(start, |at, segment| {
                let json = match at.json {
                    Json::Array(items) => items.get(segment.parse::<usize>().ok()?),
                    json => json.get(&segment.replace("~1", "/").replace("~0", "~")),
                };
                Some(self.child(at, json?))
            })
        });
        pointed.or_else(|| {
            let anchors: &BTreeMap<(usize, &str), &'a Json> = &self.anchors;
            let json = *anchors.get(&(resource, &*fragment))?;
            Some(Located { json, resource })
        })
    }

    fn add_document(&mut self, json: &'a Json, base: Option<Uri<String>>, draft: Draft) {
        let document = self.resources.len();
        self.resources.push(Resource {
            json,
            base,
            draft: Draft::declared_in(json).unwrap_or(draft),
            document,
        });
        self.index(json, document);
    }

    fn name_resource(&mut self, uri: Option<&Uri<String>>, resource: usize) {
        if let Some(uri) = uri {
            self.by_uri.entry(uri.to_string()).or_insert(resource);
        }
    }

    /// Records the ids and anchors in `json`. The JSON parser's nesting limit bounds the recursion.
    fn index(&mut self, json: &'a Json, mut resource: usize) {
        let members = match json {
            Json::Object(members) => members,
            Json::Array(items) => return items.iter().for_each(|item| self.index(item, resource)),
            _ => return,
        };
        let text = |keyword| json.get(keyword).and_then(Json::as_str);
        let id = match self.resources[resource].draft {
            Draft::V4 => text("id").or_else(|| text("$id")),
            _ => text("$id"),
        };
        let id = id.unwrap_or_default();
        let (name, fragment) = id.split_once('#').unwrap_or((id, ""));
        // Before draft 2019-09, an id next to a `$ref` is ignored. The id at the root of a document is still used,
        // because it sets the document's base URI.
        let Resource {
            json: outer, draft, ..
        } = self.resources[resource];
        let is_ignored =
            draft < Draft::V2019 && text("$ref").is_some() && !std::ptr::eq(json, outer);
        if !name.is_empty() && !is_ignored {
            resource = self.add_resource(json, resource, name);
        }
        let anchors = [Some(fragment), text("$anchor"), text("$dynamicAnchor")];
        for anchor in anchors
            .into_iter()
            .flatten()
            .filter(|name| !name.is_empty())
        {
            self.anchors.entry((resource, anchor)).or_insert(json);
        }
        for (keyword, value) in members {
            match value {
                _ if DATA.contains(&keyword.as_str()) => {}
                Json::Object(map) if MAPS.contains(&keyword.as_str()) => {
                    map.values().for_each(|value| self.index(value, resource));
                }
                _ => self.index(value, resource),
            }
        }
    }

    fn add_resource(&mut self, json: &'a Json, parent: usize, id: &str) -> usize {
        let outer = &self.resources[parent];
        let base = join(outer.base.as_ref(), id);
        let resource = Resource {
            json,
            base: base.clone().or_else(|| outer.base.clone()),
            draft: Draft::declared_in(json).unwrap_or(outer.draft),
            document: outer.document,
        };
        let index = if std::ptr::eq(json, outer.json) {
            self.resources[parent] = resource;
            parent
        } else {
            self.resources.push(resource);
            self.resources.len() - 1
        };
        self.by_address.insert(json, index);
        self.name_resource(base.as_ref(), index);
        index
    }
}

fn join(base: Option<&Uri<String>>, name: &str) -> Option<Uri<String>> {
    let name = name.trim_end_matches('#');
    let uri = match base {
        Some(base) => uri::resolve_against(&base.borrow(), name),
        None => uri::from_str(name),
    };
    uri.ok().filter(|uri| uri.as_str().len() <= URI_BYTES_MAX)
}

fn is_meta_schema(name: &str) -> bool {
    let name = name
        .strip_prefix("https")
        .or_else(|| name.strip_prefix("http"));
    name.is_some_and(|name| name.starts_with("://json-schema.org/draft"))
}
