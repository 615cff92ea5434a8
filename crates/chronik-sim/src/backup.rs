//! The object store of the `backup` scenario, and the checker of what is in it (I18).

mod checker;
mod contents;
mod store;

pub(crate) use self::checker::Checker;
pub(crate) use self::store::{Period, SimStore};
