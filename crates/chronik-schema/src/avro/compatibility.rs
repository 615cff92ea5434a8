//! Checks whether a reader's schema can read a writer's data. The results and the rule names match Java's
//! `SchemaCompatibility`. Like that class, this ignores logical types.
//!
//! If a union has a branch for the writer's type but that branch is incompatible, the finding names the cause within
//! the branch. Java reports only a missing branch.

use std::collections::BTreeMap;
use std::mem::discriminant;

use super::model::{Enum, Field, Id, Kind, Name, Named, Record, Type, Types};
use super::union;
use crate::{Budget, Incompatibility, Invalid};

const FINDINGS_MAX: usize = 100;
/// The depth limit of a comparison. Recursive types and references can lead deeper than a single schema text can nest.
const PAIRS_DEPTH_MAX: usize = 400;

pub(super) fn check(
    (readers, reader): (&Types, Id),
    (writers, writer): (&Types, Id),
) -> Result<Vec<Incompatibility>, Invalid> {
    let mut checker = Checker {
        readers,
        writers,
        verdicts: BTreeMap::new(),
        failures: Vec::new(),
        branches_by_name: BTreeMap::new(),
        path: Vec::new(),
        depth: 0,
        findings: Vec::new(),
        budget: Budget::default(),
    };
    checker.can_read(reader, writer)?;
    Ok(checker.findings)
}

struct Checker<'a> {
    readers: &'a Types,
    writers: &'a Types,
    /// The result for each pair of a reader's type and a writer's type. A pair that is still being compared counts as
    /// compatible, so that the comparison of recursive types terminates.
    verdicts: BTreeMap<(Id, Id), bool>,
    /// The incompatible pairs of `verdicts`, in order. Their causes are in `findings`.
    failures: Vec<(Id, Id)>,
    /// For each union of the reader, its branches indexed by the names that they match.
    branches_by_name: BTreeMap<Id, BTreeMap<Key<'a>, Vec<Id>>>,
    path: Vec<Step<'a>>,
    depth: usize,
    findings: Vec<Incompatibility>,
    budget: Budget,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Unnamed,
    /// Matches the writer's name without its namespace.
    Simple(&'a str),
    /// Matches the writer's full name.
    Alias(&'a str),
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Field(&'a str),
    Items,
    Values,
}

impl<'a> Checker<'a> {
    fn can_read(&mut self, reader: Id, writer: Id) -> Result<bool, Invalid> {
        self.budget.spend()?;
        if let Some(verdict) = self.verdicts.get(&(reader, writer)) {
            return Ok(*verdict);
        }
        if self.depth == PAIRS_DEPTH_MAX {
            return Err(Invalid::new(format!(
                "the schemas are too complex: comparing them leads more than {PAIRS_DEPTH_MAX} \
                 types deep"
            )));
        }
        // Only pairs of named types are cached, because only they can be recursive. Unnamed types are compared each
        // time, so that every field that uses one gets its own finding.
        let is_cached =
            self.readers[reader].named.is_some() && self.writers[writer].named.is_some();
        if is_cached {
            self.verdicts.insert((reader, writer), true);
        }
        self.depth += 1;
        let verdict = self.compare(reader, writer)?;
        self.depth -= 1;
        if is_cached && !verdict {
            self.verdicts.insert((reader, writer), false);
            self.failures.push((reader, writer));
        }
        Ok(verdict)
    }

    fn compare(&mut self, reader_id: Id, writer_id: Id) -> Result<bool, Invalid> {
        let readers = self.readers;
        let writers = self.writers;
        let reader = &readers[reader_id];
        let writer = &writers[writer_id];
        Ok(match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                let mut verdict = true;
                for branch in branches {
                    verdict &= self.can_read(reader_id, *branch)?;
                }
                verdict
            }
            (Kind::Union(branches), _) => self.any_branch(reader_id, branches, writer_id)?,
            (Kind::Array(items), Kind::Array(written)) => {
                self.within(Step::Items, *items, *written)?
            }
            (Kind::Map(values), Kind::Map(written)) => {
                self.within(Step::Values, *values, *written)?
            }
            (Kind::Record(record), Kind::Record(written)) => {
                self.names(reader, writer)? & self.fields(record, written, writer)?
            }
            (Kind::Enum(symbols), Kind::Enum(written)) => {
                self.names(reader, writer)? & self.symbols(symbols, written, reader)?
            }
            (Kind::Fixed(size), Kind::Fixed(written)) => {
                self.names(reader, writer)? & self.sizes(*size, *written, reader)
            }
            _ => is_promotable(&writer.kind, &reader.kind) || self.mismatch(reader, writer),
        })
    }

    fn within(&mut self, step: Step<'a>, reader: Id, writer: Id) -> Result<bool, Invalid> {
        self.path.push(step);
        let verdict = self.can_read(reader, writer);
        self.path.pop();
        verdict
    }

    fn any_branch(&mut self, id: Id, branches: &[Id], writer_id: Id) -> Result<bool, Invalid> {
        let readers = self.readers;
        let writer = &self.writers[writer_id];
        let candidates = self.candidates(id, branches, writer)?;
        if candidates.is_empty() {
            return Ok(self.report("MISSING_UNION_BRANCH", || {
                let union = union::describe(readers, branches);
                format!(
                    "the writer can write the type {writer}, which the reader's union {union} \
                     lacks; add that branch to the reader's union"
                )
            }));
        }
        let findings = self.findings.len();
        let failures = self.failures.len();
        for candidate in candidates {
            // Discard the findings and cached failures of the previous candidate. If all candidates fail, only the last
            // one's findings are reported.
            let dropped = self.findings.drain(findings..);
            let steps = dropped.map(|finding| 10 + finding.path.len() / 4).sum();
            self.budget.spend_many(steps)?;
            for pair in self.failures.drain(failures..) {
                self.verdicts.remove(&pair);
            }
            if self.can_read(candidate, writer_id)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the branches whose kind and name suit the writer's type. A branch with the writer's full name comes
    /// last.
    fn candidates(
        &mut self,
        id: Id,
        branches: &[Id],
        writer: &'a Type,
    ) -> Result<Vec<Id>, Invalid> {
        let readers = self.readers;
        if !self.branches_by_name.contains_key(&id) {
            let mut by_name = BTreeMap::<_, Vec<_>>::new();
            for branch in branches {
                let steps = 1 + readers[*branch].full_name().len() / 64;
                for key in keys(&readers[*branch]) {
                    self.budget.spend_many(steps)?;
                    by_name.entry(key).or_default().push(*branch);
                }
            }
            self.branches_by_name.insert(id, by_name);
        }
        let keys = match &writer.named {
            Some(named) => vec![
                Key::Simple(named.name.simple()),
                Key::Alias(named.name.full()),
            ],
            None => vec![Key::Unnamed],
        };
        let by_name = &self.branches_by_name[&id];
        let found = keys.iter().filter_map(|key| by_name.get(key));
        let mut found: Vec<Id> = found.flatten().copied().collect();
        let steps = 1 + writer.full_name().len() / 64;
        self.budget.spend_many(steps * (1 + found.len()))?;
        found.retain(|id| is_promotable(&writer.kind, &readers[*id].kind));
        found.sort_by_key(|id| (readers[*id].full_name() == writer.full_name(), *id));
        found.dedup();
        Ok(found)
    }

    fn names(&mut self, reader: &Type, writer: &Type) -> Result<bool, Invalid> {
        let (Some(named), Some(written)) = (&reader.named, &writer.named) else {
            return Ok(true);
        };
        let written = &written.name;
        let bytes = named.name.full().len() + written.full().len();
        self.budget.spend_many(bytes / 64)?;
        let is_match = named.name.simple() == written.simple()
            || (named.aliases.contains(written) && is_effective(named, written));
        Ok(is_match
            || self.report("NAME_MISMATCH", || {
                let fix = if is_effective(named, written) {
                    format!(
                        "keep the name, or add \"{:.200}\" to the reader's aliases",
                        written.full()
                    )
                } else {
                    "keep the name".to_owned()
                };
                format!(
                    "the reader's {reader} is named differently from the writer's {writer}; {fix}"
                )
            }))
    }

    fn fields(
        &mut self,
        record: &'a Record,
        written: &Record,
        writer: &Type,
    ) -> Result<bool, Invalid> {
        let mut verdict = true;
        for (name, field) in &record.fields {
            let mut sources = Vec::new();
            for name in std::iter::once(name).chain(&field.aliases) {
                self.budget.spend_many(1 + name.len() / 64)?;
                sources.extend(written.fields.get_key_value(name));
            }
            self.path.push(Step::Field(name));
            verdict &= match sources[..] {
                [(_, source)] => self.can_read(field.type_id, source.type_id)?,
                [] => field.default.is_some() || self.missing_default(name, field, writer),
                [(one, _), (other, _), ..] => self.report("AMBIGUOUS_FIELD_ALIAS", || {
                    format!(
                        "the name and the aliases of the reader's field match both '{one:.100}' \
                         and '{other:.100}' of the writer's {writer}; remove an alias"
                    )
                }),
            };
            self.path.pop();
        }
        Ok(verdict)
    }

    fn missing_default(&mut self, name: &str, field: &Field, writer: &Type) -> bool {
        let readers = self.readers;
        self.report("READER_FIELD_MISSING_DEFAULT_VALUE", || {
            let is_null = |id: &Id| matches!(readers[*id].kind, Kind::Null);
            let example = match &readers[field.type_id].kind {
                Kind::Union(branches) if branches.iter().any(is_null) => " (\"default\": null)",
                _ => "",
            };
            format!(
                "the reader's field '{name:.100}' has no default, and the writer's {writer} does \
                 not have that field; add a default to the field{example}, or an alias if it was \
                 renamed, or keep the field in the writer's schema"
            )
        })
    }

    fn symbols(&mut self, known: &Enum, written: &Enum, reader: &Type) -> Result<bool, Invalid> {
        if known.default.is_some() {
            return Ok(true);
        }
        let mut missing = Vec::new();
        for symbol in &written.symbols {
            self.budget.spend_many(1 + symbol.len() / 64)?;
            if !known.symbols.contains(symbol) {
                missing.push(symbol.as_str());
            }
        }
        Ok(missing.is_empty()
            || self.report("MISSING_ENUM_SYMBOLS", || {
                let missing = union::list(missing.into_iter());
                format!(
                    "the reader's {reader} lacks the writer's symbols {missing}; add them, or give \
                     the reader's enum itself a \"default\" symbol"
                )
            }))
    }

    fn sizes(&mut self, size: usize, written: usize, reader: &Type) -> bool {
        size == written
            || self.report("FIXED_SIZE_MISMATCH", || {
                format!(
                    "the reader's {reader} has {size} bytes, but the writer's has {written}; keep \
                     the size"
                )
            })
    }

    fn mismatch(&mut self, reader: &Type, writer: &Type) -> bool {
        self.report("TYPE_MISMATCH", || {
            format!(
                "the reader's type {reader} cannot read the writer's type {writer}; keep the \
                 type, or make the reader's type a union of both"
            )
        })
    }

    /// Records a finding and returns `false`, which the caller uses as its result.
    fn report(&mut self, rule: &'static str, message: impl FnOnce() -> String) -> bool {
        if self.findings.len() < FINDINGS_MAX {
            let steps = self.path.iter().map(|step| match step {
                Step::Field(name) => format!(".{name:.100}"),
                Step::Items => "[]".to_owned(),
                Step::Values => "{}".to_owned(),
            });
            let path: String = steps.collect();
            self.findings.push(Incompatibility {
                rule,
                path: path.trim_start_matches('.').to_owned(),
                message: message(),
            });
        }
        false
    }
}

/// Whether the kinds are equal, or Avro converts the writer's to the reader's.
fn is_promotable(writer: &Kind, reader: &Kind) -> bool {
    discriminant(writer) == discriminant(reader)
        || matches!(
            (writer, reader),
            (Kind::Int, Kind::Long | Kind::Float | Kind::Double)
                | (Kind::Long, Kind::Float | Kind::Double)
                | (Kind::Float, Kind::Double)
                | (Kind::String, Kind::Bytes)
                | (Kind::Bytes, Kind::String)
        )
}

fn keys(branch: &Type) -> Vec<Key<'_>> {
    let Some(named) = &branch.named else {
        return vec![Key::Unnamed];
    };
    let aliases = named.aliases.iter();
    let aliases = aliases.filter(|alias| is_effective(named, alias));
    let keys = aliases.map(|alias| Key::Alias(alias.full()));
    keys.chain([Key::Simple(named.name.simple())]).collect()
}

/// Whether the alias can match. In Java, an alias without a namespace never matches if its type has a namespace.
fn is_effective(named: &Named, alias: &Name) -> bool {
    alias.namespace().is_some() || named.name.namespace().is_none()
}
