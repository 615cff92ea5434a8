//! Confluent's REST API: dispatches a request to its handler, and checks that the records that the handler returns can
//! be written.
//!
//! Every error is `{"error_code":N,"message":"..."}` with no other field, because clients decode it strictly.

mod by_id;
mod candidate;
mod compatibility;
mod config;
mod delete;
mod list;
mod lookup;
mod mode;
mod register;
mod reserved;
mod tagging;
mod versions;
mod view;

use serde::Serialize;
use serde_json::json;

use crate::RECORD_BYTES_MAX;
use crate::content::{AVRO, JSON, PROTOBUF};
use crate::error::{Code, Error};
use crate::parser::Parser;
use crate::record::Record;
use crate::request::{Query, Request};
use crate::route::{Endpoint, Route};
use crate::settings::Mode;
use crate::state::State;
use crate::subject::{DEFAULT_CONTEXT, Subject};

/// When the estimated memory of the state reaches this limit, only requests that remove something may write.
const STATE_BYTES_MAX: usize = 1 << 30;

/// The maximum length of an error message. Messages quote the request, which can be large.
const MESSAGE_BYTES_MAX: usize = 16 << 10;

/// A response, and the records that must be committed before it is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub status: u16,
    pub body: Vec<u8>,
    /// The records to append, in order. They may be split into batches, because the state is valid after each record.
    pub records: Vec<Record>,
}

impl Outcome {
    pub fn error(status: u16, error_code: u32, message: &str) -> Self {
        let mut ends = (0..=MESSAGE_BYTES_MAX.min(message.len())).rev();
        let message = ends.find_map(|end| message.get(..end));
        Self {
            status,
            ..Self::json(&json!({ "error_code": error_code, "message": message }))
        }
    }

    fn json(body: &impl Serialize) -> Self {
        Self::bytes(serde_json::to_vec(body).expect("all map keys are strings"))
    }

    fn bytes(body: Vec<u8>) -> Self {
        Self {
            status: 200,
            body,
            records: Vec::new(),
        }
    }

    fn after(self, records: Vec<Record>) -> Self {
        Self { records, ..self }
    }
}

/// What a request needs from the node, apart from the state.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    pub cluster_id: &'a str,
    /// Whether the client may read the subjects of a topic.
    pub may_read: &'a dyn Fn(&str) -> bool,
    /// Whether the client may register under the subjects of a topic. It is checked for the target of an alias.
    pub may_write: &'a dyn Fn(&str) -> bool,
    /// Given a subject's context and name, returns whether a topic validates its payloads against that subject's
    /// schemas.
    pub validates_payloads: &'a dyn Fn(&str, &str) -> bool,
}

/// Handles a request. The caller must already have authorized its [`access`](crate::access()). Parsing can take long,
/// so the caller uses a blocking thread.
pub fn respond(state: &State, request: &Request, environment: Environment<'_>) -> Outcome {
    let outcome = Route::parse(request).and_then(|route| {
        let call = Call {
            state,
            request,
            query: Query::parse(&request.query),
            context: route.context,
            parser: Parser::new(state),
            environment,
        };
        let outcome = call.dispatch(route.endpoint)?;
        check_records(state, &outcome.records)?;
        Ok(outcome)
    });
    outcome.unwrap_or_else(|Error { code, message }| {
        Outcome::error(code.status(), code as u32, &message)
    })
}

/// One request, with everything that its handler needs.
struct Call<'a> {
    state: &'a State,
    request: &'a Request,
    query: Query,
    /// The context named in the path prefix, if any.
    context: Option<String>,
    parser: Parser<'a>,
    environment: Environment<'a>,
}

impl Call<'_> {
    fn dispatch(&self, endpoint: Endpoint) -> Result<Outcome, Error> {
        use Endpoint::*;
        match endpoint {
            Root => Ok(Outcome::json(&json!({}))),
            Types => Ok(Outcome::json(&[JSON, PROTOBUF, AVRO])),
            ClusterId => {
                let clusters = json!({
                    "kafka-cluster": self.environment.cluster_id,
                    "schema-registry-cluster": "schema-registry",
                });
                let scope = json!({ "path": [], "clusters": clusters });
                Ok(Outcome::json(&json!({ "scope": scope, "id": "" })))
            }
            ServerVersion => Ok(Outcome::json(
                &json!({ "version": env!("CARGO_PKG_VERSION"), "commitId": "unknown" }),
            )),
            // Always return an empty list of associations. Serializers first request the subjects associated with a
            // topic, and an empty list makes them derive the subject from the topic's name.
            Associations => Ok(Outcome::json(&json!([]))),
            ListContexts => self.list_contexts(),
            DeleteContext(context) => self.delete_context(&context),
            ListSchemas => self.list_schemas(),
            SchemaById(id) => self.schema_by_id(id),
            TextById(id) => self.text_by_id(id),
            SubjectsById(id) => self.subjects_by_id(id),
            VersionsById(id) => self.versions_by_id(id),
            SchemaByGuid(guid) => self.schema_by_guid(guid),
            IdsByGuid(guid) => self.ids_by_guid(guid),
            ListSubjects => self.list_subjects(),
            Lookup(subject) => self.lookup(&self.resolve(subject)?),
            LatestWithMetadata(subject) => self.latest_with_metadata(&self.resolve(subject)?),
            DeleteSubject(subject) => self.delete_subject(&subject),
            ListVersions(subject) => self.list_versions(&self.resolve(subject)?),
            Register(subject) => self.write_through_alias(subject, |target| {
                self.register(target, self.request.json()?)
            }),
            TagVersion(subject, version) => {
                self.write_through_alias(subject, |target| self.tag_version(target, version))
            }
            GetVersion(subject, version) => self.get_version(&self.resolve(subject)?, version),
            GetText(subject, version) => self.get_text(&self.resolve(subject)?, version),
            ReferencedBy(subject, version) => self.referenced_by(&self.resolve(subject)?, version),
            DeleteVersion(subject, version) => self.delete_version(&subject, version),
            CheckCompatibility(subject, version) => {
                self.check_compatibility(&self.resolve(subject)?, version)
            }
            GetConfig(scope) => self.get_config(&scope),
            SetConfig(scope) => self.set_config(&scope),
            DeleteConfig(scope) => self.delete_config(&scope),
            GetMode(scope) => self.get_mode(&scope),
            SetMode(scope) => self.set_mode(&scope),
            DeleteMode(scope) => self.delete_mode(&scope),
        }
    }

    fn may_read(&self, subject: &Subject) -> bool {
        (self.environment.may_read)(subject.topic())
    }

    fn require_read(&self, subject: &Subject) -> Result<(), Error> {
        if self.may_read(subject) {
            return Ok(());
        }
        Err(Code::Forbidden.with(format!(
            "Reading the subject '{subject}' needs Read or Write on the topic '{}'.",
            subject.topic()
        )))
    }

    /// Parses a subject from a query parameter. A subject that names no context gets the context of the request.
    fn qualify(&self, text: &str) -> Subject {
        Subject::parse_in(self.context.as_deref().unwrap_or(DEFAULT_CONTEXT), text)
    }

    /// Resolves an alias to its target. Only one level of aliases is followed.
    fn resolve(&self, subject: Subject) -> Result<Subject, Error> {
        let Some(target) = self.state.alias(&subject) else {
            return Ok(subject);
        };
        self.require_read(&target)?;
        Ok(target)
    }

    /// Runs `write` on `subject`, or on its target if it is an alias. The caller has authorized the write only for
    /// `subject`, so the permission to write to the target is checked here.
    fn write_through_alias(
        &self,
        subject: Subject,
        write: impl FnOnce(&Subject) -> Result<Outcome, Error>,
    ) -> Result<Outcome, Error> {
        let target = self.resolve(subject.clone())?;
        let outcome = write(&target)?;
        let topic = target.topic();
        if outcome.records.is_empty()
            || topic == subject.topic()
            || (self.environment.may_write)(topic)
        {
            return Ok(outcome);
        }
        Err(Code::Forbidden.with(format!(
            "Subject '{subject}' is an alias of '{target}', so a new version needs Write on the topic '{topic}'."
        )))
    }

    /// Returns the subject and, if it names no context, the subjects with the same name in the other contexts.
    fn with_fallbacks(&self, subject: &Subject) -> impl Iterator<Item = Subject> {
        let falls_back = subject.is_in_default_context() && !subject.is_context();
        let contexts = self.state.used_contexts().take_while(move |_| falls_back);
        let others = contexts
            .filter(|context| **context != subject.context)
            .map(|context| Subject::new(context, &subject.name));
        std::iter::once(subject.clone()).chain(others)
    }

    /// Returns the mode of a scope, or an error if that mode forbids changes.
    fn writable_mode(&self, scope: &Subject) -> Result<Mode, Error> {
        match self.state.mode(scope) {
            Mode::ReadOnly | Mode::ReadOnlyOverride => {
                Err(Code::NotPermitted.with(format!("{} is in read-only mode.", describe(scope))))
            }
            Mode::Forward => Err(Code::NotPermitted.with(format!(
                "{} is in FORWARD mode, and Chronik forwards no changes. Set the mode READWRITE.",
                describe(scope)
            ))),
            mode @ (Mode::ReadWrite | Mode::Import) => Ok(mode),
        }
    }

    fn require_space(&self) -> Result<(), Error> {
        if self.state.bytes() < STATE_BYTES_MAX {
            return Ok(());
        }
        Err(Code::NotPermitted.with(format!(
            "The registry holds its limit of {} MiB. Delete versions permanently to add others.",
            STATE_BYTES_MAX >> 20
        )))
    }
}

fn check_records(state: &State, records: &[Record]) -> Result<(), Error> {
    let Some(size) = records.iter().map(Record::size).max() else {
        return Ok(());
    };
    if let Some(reason) = state.write_block() {
        return Err(Code::Store.with(format!("The registry refuses writes, because {reason}")));
    }
    if size > RECORD_BYTES_MAX {
        return Err(Code::TooLarge.with(format!(
            "The record would have {size} bytes; the limit is {RECORD_BYTES_MAX}."
        )));
    }
    Ok(())
}

/// Names a scope, capitalized for the start of a sentence.
fn describe(scope: &Subject) -> String {
    if scope.is_context() {
        format!("Context '{}'", scope.context)
    } else {
        format!("Subject '{scope}'")
    }
}
