//! Finds the reasons why a reader's schema would reject records of a writer's schema. The rules and their names are
//! those of Confluent's registry.
//!
//! The comparison works on pairs of a reader's node and a writer's node. A pair is assumed to be compatible until a
//! check refutes that. The pairs that relied on the assumption are then checked again. Recursive schemas therefore need
//! no stack, and no pair is explored twice. A second pass follows the refuted pairs from the root and reports them with
//! their paths.
//!
//! `docs/schema-registry.md` lists the changes that pass the check although they can make a value invalid.

mod arrays;
mod combined;
mod conditions;
mod objects;
mod patterns;
mod scalars;
mod unevaluated;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::model::{Combinator, Graph, Id, ROOT, Shape};
use super::pattern::{Engine, Pattern};
use crate::{Budget, Incompatibility, Invalid};

/// The report stops at this many findings.
const FINDINGS_MAX: usize = 100;

/// The budget steps that are charged for the memory of one pair or one finding.
const ENTRY_STEPS: usize = 4;

/// How many bytes of names and values are compared in one step.
const STEP_BYTES: usize = 64;

/// The most patterns of `patternProperties` that one comparison compiles.
const PATTERNS_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Policy {
    Strict,
    /// Ignores whether an object is open or closed.
    Lenient,
}

pub(super) fn compare(
    reader: &Graph,
    writer: &Graph,
    policy: Policy,
) -> Result<Vec<Incompatibility>, Invalid> {
    let mut comparison = Comparison {
        reader,
        writer,
        policy,
        is_reversed: false,
        indexes: BTreeMap::new(),
        pairs: Vec::new(),
        queue: VecDeque::new(),
        current: 0,
        findings: Vec::new(),
        engine: Engine::new(PATTERNS_MAX),
        patterns: BTreeMap::new(),
        budget: Budget::default(),
    };
    comparison.index(ROOT, ROOT)?;
    comparison.refute()?;
    comparison.report()
}

struct Comparison<'a> {
    reader: &'a Graph,
    writer: &'a Graph,
    policy: Policy,
    /// Whether the reader's and the writer's graphs are swapped, as they are inside a `not`.
    is_reversed: bool,
    indexes: BTreeMap<(bool, Id, Id), usize>,
    pairs: Vec<Pair>,
    queue: VecDeque<usize>,
    /// The index of the pair being checked. `findings` holds the results of that check.
    current: usize,
    findings: Vec<Finding>,
    engine: Engine,
    patterns: BTreeMap<&'a str, Option<Pattern>>,
    budget: Budget,
}

struct Pair {
    is_reversed: bool,
    reader: Id,
    writer: Id,
    is_queued: bool,
    is_refuted: bool,
    /// The pairs whose check has assumed that this one is compatible.
    dependents: Vec<usize>,
}

/// A problem found while checking a pair of nodes. Its path is relative to that pair.
enum Finding {
    Broken(Incompatibility),
    Nested { path: String, pair: usize },
}

/// What a schema says about the properties or items that it does not list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unlisted {
    Allowed,
    Forbidden,
    Constrained(Id),
}

impl Unlisted {
    fn new(graph: &Graph, schema: Option<Id>) -> Self {
        match schema.map(|id| (id, graph.shape(id))) {
            None | Some((_, Shape::Literal(true))) => Self::Allowed,
            Some((_, Shape::Literal(false))) => Self::Forbidden,
            Some((id, _)) => Self::Constrained(id),
        }
    }
}

impl Comparison<'_> {
    fn refute(&mut self) -> Result<(), Invalid> {
        while let Some(index) = self.queue.pop_front() {
            self.pairs[index].is_queued = false;
            if self.check(index)?.is_empty() {
                continue;
            }
            self.pairs[index].is_refuted = true;
            for dependent in std::mem::take(&mut self.pairs[index].dependents) {
                let pair = &mut self.pairs[dependent];
                if !pair.is_refuted && !std::mem::replace(&mut pair.is_queued, true) {
                    self.queue.push_back(dependent);
                }
            }
        }
        Ok(())
    }

    fn report(&mut self) -> Result<Vec<Incompatibility>, Invalid> {
        let mut report = Vec::new();
        if !self.pairs[0].is_refuted {
            return Ok(report);
        }
        self.budget = Budget::default();
        let mut pending = VecDeque::from([(0, "#".to_owned())]);
        let mut seen = BTreeSet::from([0]);
        while let Some((index, prefix)) = pending.pop_front() {
            for finding in self.check(index)? {
                self.budget.spend_many(prefix.len() / STEP_BYTES)?;
                match finding {
                    Finding::Nested { path, pair } if seen.insert(pair) => {
                        pending.push_back((pair, format!("{prefix}{path}")));
                    }
                    Finding::Nested { .. } => {}
                    Finding::Broken(mut broken) => {
                        broken.path.insert_str(0, &prefix);
                        broken.path.extend((broken.path == "#").then_some('/'));
                        report.push(broken);
                    }
                }
                if report.len() == FINDINGS_MAX {
                    return Ok(report);
                }
            }
        }
        Ok(report)
    }

    fn check(&mut self, index: usize) -> Result<Vec<Finding>, Invalid> {
        let Pair {
            is_reversed,
            reader,
            writer,
            ..
        } = self.pairs[index];
        if is_reversed != self.is_reversed {
            self.reverse();
        }
        self.current = index;
        let reads = self.reader.shape(reader);
        let writes = self.writer.shape(writer);
        self.budget.spend_many(steps(reads) + steps(writes))?;
        match (reads, writes) {
            (Shape::Any | Shape::Literal(true), _) | (_, Shape::Literal(false)) => {}
            (Shape::Null, Shape::Null) | (Shape::Boolean, Shape::Boolean) => {}
            (Shape::Conditional(reader), Shape::Conditional(writer)) => {
                self.conditions(**reader, **writer)?
            }
            (Shape::String(reader), Shape::String(writer)) => self.strings(reader, writer),
            (Shape::Number(reader), Shape::Number(writer)) => self.numbers(reader, writer),
            (Shape::Enum(reader), Shape::Enum(writer)) => self.values("enum", reader, writer),
            (Shape::Const(reader), Shape::Const(writer)) => self.values("const", reader, writer),
            (Shape::Array(reader), Shape::Array(writer)) => self.arrays(reader, writer)?,
            (Shape::Object(reader), Shape::Object(writer)) => self.objects(reader, writer)?,
            (Shape::Not(reader), Shape::Not(writer)) => self.negations(*reader, *writer)?,
            (Shape::Combined(reads, readers), Shape::Combined(writes, writers)) => {
                self.combined((*reads, readers), (*writes, writers))?;
            }
            _ => self.different_kinds(reader, writer)?,
        }
        if self.findings.is_empty()
            && (reads.is_typed(), writes.is_typed()) == (Some(true), Some(false))
        {
            self.broken(
                "TYPE_ADDED",
                "/type",
                "only the reader has 'type', so the writer allows values of other types",
            );
        }
        self.unevaluated(reader, writer)?;
        self.budget.spend_many(self.findings.len() * ENTRY_STEPS)?;
        Ok(std::mem::take(&mut self.findings))
    }

    fn negations(&mut self, reader: Id, writer: Id) -> Result<(), Invalid> {
        if !self.is_within(reader, writer)? {
            let message = "the reader's 'not' excludes values that the writer's does not";
            self.broken("NOT_TYPE_EXTENDED", "/not", message);
        }
        Ok(())
    }

    /// Whether the writer's node accepts every value that the reader's node accepts.
    fn is_within(&mut self, reader: Id, writer: Id) -> Result<bool, Invalid> {
        self.reverse();
        let accepts = self.accepts(writer, reader);
        self.reverse();
        accepts
    }

    /// Compares an optional keyword, whose absence allows any value. `rule` is reported if only the reader has the
    /// keyword.
    fn optional(
        &mut self,
        (keyword, rule): (&str, &'static str),
        reader: Option<Id>,
        writer: Option<Id>,
    ) -> Result<(), Invalid> {
        match (
            reader.filter(|id| !accepts_anything(self.reader.shape(*id))),
            writer,
        ) {
            (Some(reader), Some(writer)) => {
                _ = self.nested(|| format!("/{keyword}"), reader, writer)?
            }
            (Some(_), None) => self.broken(
                rule,
                format!("/{keyword}"),
                format!("only the reader has '{keyword}'"),
            ),
            (None, _) => {}
        }
        Ok(())
    }

    /// Compares the constraints on unlisted properties or items. `rules[0]` is reported if the reader forbids them, and
    /// `rules[1]` if it constrains them.
    fn unlisted(
        &mut self,
        keyword: &str,
        rules: [&'static str; 2],
        reader: Unlisted,
        writer: Unlisted,
    ) -> Result<(), Invalid> {
        let path = format!("/{keyword}");
        match (reader, writer) {
            (Unlisted::Allowed, _) | (_, Unlisted::Forbidden) => {}
            (Unlisted::Forbidden, _) => {
                let message = format!("the reader's '{keyword}' is false, and the writer's is not");
                self.broken(rules[0], path, message);
            }
            (Unlisted::Constrained(_), Unlisted::Allowed) => {
                let message = format!(
                    "the reader has a schema for '{keyword}', and the writer allows any value there"
                );
                self.broken(rules[1], path, message);
            }
            (Unlisted::Constrained(reader), Unlisted::Constrained(writer)) => {
                self.nested(|| path, reader, writer)?;
            }
        }
        Ok(())
    }

    fn reverse(&mut self) {
        std::mem::swap(&mut self.reader, &mut self.writer);
        self.is_reversed = !self.is_reversed;
    }

    /// Returns the index of a pair. A new pair is queued to be checked.
    fn index(&mut self, reader: Id, writer: Id) -> Result<usize, Invalid> {
        let reader = self.reader.target(reader);
        let writer = self.writer.target(writer);
        let is_reversed = self.is_reversed;
        let next = self.pairs.len();
        let index = *self
            .indexes
            .entry((is_reversed, reader, writer))
            .or_insert(next);
        if index == next {
            self.budget.spend_many(ENTRY_STEPS)?;
            self.pairs.push(Pair {
                is_reversed,
                reader,
                writer,
                is_queued: true,
                is_refuted: false,
                dependents: Vec::new(),
            });
            self.queue.push_back(index);
        }
        Ok(index)
    }

    /// Whether the pair is compatible, according to the checks so far.
    fn accepts(&mut self, reader: Id, writer: Id) -> Result<bool, Invalid> {
        self.budget.spend()?;
        let index = self.index(reader, writer)?;
        let pair = &mut self.pairs[index];
        if !pair.is_refuted && pair.dependents.last() != Some(&self.current) {
            pair.dependents.push(self.current);
        }
        Ok(!pair.is_refuted)
    }

    /// Like [`Self::accepts`], but also adds the findings of the given pair to those of the current pair.
    fn nested(
        &mut self,
        path: impl FnOnce() -> String,
        reader: Id,
        writer: Id,
    ) -> Result<bool, Invalid> {
        let accepts = self.accepts(reader, writer)?;
        if !accepts {
            let path = path();
            let pair = self.index(reader, writer)?;
            self.findings.push(Finding::Nested { path, pair });
        }
        Ok(accepts)
    }

    fn broken(&mut self, rule: &'static str, path: impl Into<String>, message: impl Into<String>) {
        let path = path.into();
        let message = message.into();
        self.findings.push(Finding::Broken(Incompatibility {
            rule,
            path,
            message,
        }));
    }
}

/// The budget steps for reading a node, excluding its subschemas.
fn steps(shape: &Shape) -> usize {
    fn texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> usize {
        texts
            .into_iter()
            .map(|text| 1 + text.len() / STEP_BYTES)
            .sum()
    }
    1 + match shape {
        Shape::String(strings) => texts(&strings.pattern),
        Shape::Number(numbers) => texts(numbers.multiple_of.iter().map(|bound| &bound.text)),
        Shape::Enum(values) | Shape::Const(values) => texts(values.keys()),
        Shape::Array(arrays) => arrays.tuple.as_ref().map_or(0, Vec::len),
        Shape::Combined(_, branches) => branches.len(),
        Shape::Object(objects) => {
            texts(objects.properties.keys())
                + texts(&objects.required)
                + texts(objects.dependent_schemas.keys())
                + texts(objects.dependent_required.keys())
                + texts(objects.dependent_required.values().flatten())
        }
        _ => 0,
    }
}

fn accepts_anything(shape: &Shape) -> bool {
    matches!(shape, Shape::Any | Shape::Literal(true))
}

/// Describes the kind of a node, for a message.
fn describe(graph: &Graph, id: Id) -> String {
    let list = |parts: &[Id], separator| {
        let parts: Vec<_> = parts.iter().map(|part| kind(graph.shape(*part))).collect();
        parts.join(separator)
    };
    match graph.shape(id) {
        Shape::Combined(Combinator::Keywords, parts) => list(parts, " with "),
        Shape::Combined(Combinator::Types, parts) if !parts.is_empty() => list(parts, " or "),
        Shape::Combined(combinator, branches) if (1..=8).contains(&branches.len()) => {
            format!("{} of {}", combinator.keyword(), list(branches, ", "))
        }
        shape => kind(shape).to_owned(),
    }
}

fn kind(shape: &Shape) -> &'static str {
    match shape {
        Shape::Any | Shape::Literal(true) => "any value",
        Shape::Literal(false) => "no value",
        Shape::Reference(_) => "$ref",
        Shape::Null => "null",
        Shape::Boolean => "boolean",
        Shape::String(strings) if strings.is_typed => "string",
        Shape::String(_) => "string keywords (length, pattern or format)",
        Shape::Number(numbers) if numbers.is_integer => "integer",
        Shape::Number(numbers) if numbers.is_typed => "number",
        Shape::Number(_) => "number keywords",
        Shape::Array(arrays) if arrays.is_typed => "array",
        Shape::Array(_) => "array keywords",
        Shape::Object(objects) if objects.is_typed => "object",
        Shape::Object(_) => "object keywords",
        Shape::Enum(_) => "enum",
        Shape::Const(_) => "const",
        Shape::Combined(Combinator::Keywords, _) => "a schema with several constraints",
        Shape::Combined(Combinator::Types, _) => "a list of types",
        Shape::Combined(combinator, _) => combinator.keyword(),
        Shape::Not(_) => "not",
        Shape::Conditional(_) => "if",
    }
}
