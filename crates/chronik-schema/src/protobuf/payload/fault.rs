//! An error in a record, with the path of the affected field. The path is built while the error propagates, so it costs
//! nothing for a valid record.

use super::NESTING_MAX;
use crate::Invalid;
use crate::json::Json;

/// The maximum number of path steps that an error shows. The innermost steps are kept.
const STEPS_SHOWN_MAX: usize = 12;

pub(super) struct Fault(Box<Details>);

struct Details {
    /// The innermost step comes first.
    steps: Vec<String>,
    cause: String,
}

impl Fault {
    #[cold]
    pub(super) fn new(cause: impl Into<String>) -> Self {
        Self(Box::new(Details {
            steps: Vec::new(),
            cause: cause.into(),
        }))
    }

    pub(super) fn expected(what: &str, found: &Json) -> Self {
        let found = match found {
            Json::Array(_) => "an array".to_owned(),
            Json::Object(_) => "an object".to_owned(),
            scalar => scalar.to_string(),
        };
        Self::new(format!("expected {what}, found {found:.60}"))
    }

    pub(super) fn too_deep() -> Self {
        Self::new(format!("messages are nested more than {NESTING_MAX} deep"))
    }

    pub(super) fn in_field(mut self, name: &str) -> Self {
        self.0.steps.push(format!(".{name}"));
        self
    }

    /// Adds a list item or map entry to the error's path. `key` is the position in the list or the key in the map.
    pub(super) fn in_item(mut self, key: impl std::fmt::Debug) -> Self {
        self.0.steps.push(format!("[{:.60}]", format!("{key:?}")));
        self
    }

    pub(super) fn in_message(self, name: &str) -> Invalid {
        let Details { steps, cause } = *self.0;
        let shown = steps.iter().take(STEPS_SHOWN_MAX).rev();
        let path: String = shown.map(String::as_str).collect();
        let gap = if steps.len() > STEPS_SHOWN_MAX {
            ".."
        } else {
            ""
        };
        Invalid::new(format!("{name}{gap}{path}: {cause}"))
    }
}
