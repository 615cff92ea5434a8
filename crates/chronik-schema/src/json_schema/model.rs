//! A schema as a graph of nodes with one constraint each, the same for every draft.
//!
//! A subschema with keywords of several kinds, such as `type` and `enum`, becomes a conjunction with one node per kind.
//! A list of types becomes a disjunction. Confluent's compatibility rules are defined on that form. Out of scope:
//! annotations, except the `format` of dates and times.

use std::collections::{BTreeMap, BTreeSet};

use crate::json::Json;

/// An index into [`Graph::nodes`].
pub(super) type Id = usize;

pub(super) const ROOT: Id = 0;

pub(super) struct Graph {
    pub(super) nodes: Vec<Node>,
}

impl Graph {
    /// Returns the target of `id` if it is a reference, or else `id` itself.
    pub(super) fn target(&self, id: Id) -> Id {
        match self.nodes[id].shape {
            Shape::Reference(target) => target,
            _ => id,
        }
    }

    pub(super) fn shape(&self, id: Id) -> &Shape {
        &self.nodes[self.target(id)].shape
    }
}

#[derive(Default)]
pub(super) struct Node {
    pub(super) shape: Shape,
    /// The `$ref`, `title` or `const`, by which a branch is recognized in another version.
    pub(super) label: Option<String>,
    pub(super) has_default: bool,
}

#[derive(Default)]
pub(super) enum Shape {
    /// A schema without constraints, such as `{}`.
    #[default]
    Any,
    /// `true` or `false`.
    Literal(bool),
    /// A reference to another node. Once the graph is loaded, the target is never another reference.
    Reference(Id),
    Null,
    Boolean,
    String(Box<Strings>),
    Number(Box<Numbers>),
    Array(Box<Arrays>),
    Object(Box<Objects>),
    Enum(Values),
    Const(Values),
    Combined(Combinator, Vec<Id>),
    Not(Id),
    /// `if`, `then` and `else`.
    Conditional(Box<[Option<Id>; 3]>),
}

impl Shape {
    /// For the keywords of one type, whether `type` names it. Otherwise they accept the values of all other types.
    pub(super) fn is_typed(&self) -> Option<bool> {
        match self {
            Self::String(strings) => Some(strings.is_typed),
            Self::Number(numbers) => Some(numbers.is_typed),
            Self::Array(arrays) => Some(arrays.is_typed),
            Self::Object(objects) => Some(objects.is_typed),
            _ => None,
        }
    }

    pub(super) fn checks_only_type(&self) -> bool {
        let is_open = |range: &Range| range.min.is_none() && range.max.is_none();
        match self {
            Self::Any | Self::Null | Self::Boolean => true,
            Self::String(strings) => is_open(&strings.length) && strings.pattern.is_none(),
            Self::Number(numbers) => {
                is_open(&numbers.inclusive)
                    && is_open(&numbers.exclusive)
                    && numbers.multiple_of.is_none()
            }
            _ => false,
        }
    }
}

/// The values of an `enum` or `const`, keyed by their text in the style `Comparable`.
pub(super) type Values = BTreeMap<String, Json>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Combinator {
    AllOf,
    AnyOf,
    OneOf,
    /// Joins the different kinds of keywords in one subschema. All of them apply.
    Keywords,
    /// Joins the entries of a `type` list. One of them must apply.
    Types,
}

impl Combinator {
    /// The keyword with the same meaning.
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::AllOf | Self::Keywords => "allOf",
            Self::AnyOf | Self::Types => "anyOf",
            Self::OneOf => "oneOf",
        }
    }

    pub(super) fn needs_all(self) -> bool {
        matches!(self, Self::AllOf | Self::Keywords)
    }
}

/// A limit, as its text and the nearest double.
pub(super) struct Bound {
    pub(super) text: String,
    pub(super) value: f64,
}

pub(super) struct Range {
    pub(super) min: Option<Bound>,
    pub(super) max: Option<Bound>,
}

pub(super) struct Strings {
    /// Whether the `type` keyword requires a string. If not, values that are not strings pass.
    pub(super) is_typed: bool,
    pub(super) length: Range,
    pub(super) pattern: Option<String>,
    /// The `format`, if it maps to a column type. It is not validated.
    pub(super) format: Option<TimeFormat>,
}

#[derive(Clone, Copy)]
pub(super) enum TimeFormat {
    Date,
    DateTime,
}

pub(super) struct Numbers {
    pub(super) is_typed: bool,
    pub(super) is_integer: bool,
    pub(super) inclusive: Range,
    pub(super) exclusive: Range,
    /// Draft 4's boolean flags that make `minimum` and `maximum` exclusive.
    pub(super) excludes_limits: [bool; 2],
    pub(super) multiple_of: Option<Bound>,
}

pub(super) struct Arrays {
    pub(super) is_typed: bool,
    pub(super) size: Range,
    pub(super) is_unique: bool,
    /// The schema of every item, if there is no tuple.
    pub(super) items: Option<Id>,
    pub(super) tuple: Option<Vec<Id>>,
    /// The schema of the items after the tuple.
    pub(super) additional: Option<Id>,
    pub(super) unevaluated: Option<Id>,
    pub(super) contains: Option<Id>,
    pub(super) contains_count: Range,
    /// The keyword names that the schema uses for `tuple` and `additional`, which depend on its draft.
    pub(super) keywords: [&'static str; 2],
}

pub(super) struct Objects {
    pub(super) is_typed: bool,
    pub(super) size: Range,
    pub(super) properties: BTreeMap<String, Id>,
    pub(super) patterns: Vec<(String, Id)>,
    pub(super) additional: Option<Id>,
    pub(super) unevaluated: Option<Id>,
    pub(super) names: Option<Id>,
    pub(super) required: BTreeSet<String>,
    pub(super) dependent_required: BTreeMap<String, BTreeSet<String>>,
    pub(super) dependent_schemas: BTreeMap<String, Id>,
}
