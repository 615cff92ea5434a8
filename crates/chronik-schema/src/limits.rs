//! The limits on a schema's size and depth, and on the work of a comparison.

use crate::{Import, Invalid};

pub const TEXT_BYTES_MAX: usize = 1 << 20;
/// How deep types may be nested.
pub const DEPTH_MAX: usize = 64;
/// How many schemas one schema may refer to, directly or transitively.
pub const IMPORTS_MAX: usize = 1_000;
/// The maximum total size of the schemas that one schema refers to.
pub const IMPORT_BYTES_MAX: usize = 16 << 20;
const STEPS_MAX: usize = 2_000_000;
const STEPS_PER_PAYLOAD_BYTE: usize = 64;
const DECODED_BYTES_BASE: usize = 2 * TEXT_BYTES_MAX;
const DECODED_BYTES_PER_PAYLOAD_BYTE: usize = 256;
const DECODED_BYTES_MAX: usize = 128 << 20;

/// The maximum size of the JSON that a payload of this size may decode to. Defaults and field names can make the JSON
/// much larger than the payload. For example, a two-byte message can decode to a thousand fields with default values.
pub(crate) fn decoded_bytes_max(payload_bytes: usize) -> usize {
    let allowance = payload_bytes.saturating_mul(DECODED_BYTES_PER_PAYLOAD_BYTE);
    DECODED_BYTES_MAX.min(DECODED_BYTES_BASE.saturating_add(allowance))
}

/// The steps that one operation has left.
pub(crate) struct Budget {
    steps_left: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self {
            steps_left: STEPS_MAX,
        }
    }
}

impl Budget {
    /// Creates the budget for converting a payload of this size.
    pub(crate) fn for_payload(bytes: usize) -> Self {
        Self {
            steps_left: STEPS_MAX + STEPS_PER_PAYLOAD_BYTE * bytes,
        }
    }

    pub(crate) fn spend(&mut self) -> Result<(), Invalid> {
        self.spend_many(1)
    }

    pub(crate) fn spend_many(&mut self, steps: usize) -> Result<(), Invalid> {
        self.steps_left = self.steps_left.checked_sub(steps).ok_or_else(|| {
            Invalid::new(format!(
                "the schema is too complex: checking it takes more than {STEPS_MAX} steps"
            ))
        })?;
        Ok(())
    }
}

pub(crate) fn check_sizes(text: &str, imports: &[Import]) -> Result<(), Invalid> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(Invalid::too_large(format!(
            "the schema has {} bytes, and the limit is {TEXT_BYTES_MAX}",
            text.len()
        )));
    }
    if imports.len() > IMPORTS_MAX {
        return Err(Invalid::new(format!(
            "the schema refers to {} other schemas, and the limit is {IMPORTS_MAX}",
            imports.len()
        )));
    }
    let bytes: usize = imports.iter().map(|import| import.text.len()).sum();
    if bytes > IMPORT_BYTES_MAX {
        return Err(Invalid::too_large(format!(
            "the referenced schemas have {bytes} bytes, and the limit is {IMPORT_BYTES_MAX}"
        )));
    }
    Ok(())
}
