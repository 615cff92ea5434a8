//! The object store of the `backup` scenario, and the checker of the store's contents (I18).

mod checker;
mod contents;
mod store;

pub(crate) use self::checker::Checker;
pub(crate) use self::store::{Period, SimStore};
