//! Defines [`Migration`], which holds the source and target clusters. Each step of a migration is in its own module.

use std::cell::RefCell;
use std::collections::BTreeSet;

use chronik_client::Client;

use crate::endpoint::Endpoint;
use crate::observer::Observer;
use crate::route::Side;

/// A migration from a source cluster to a target cluster. Messages for the operator go to `observer`.
pub struct Migration<'a> {
    pub(crate) source: Endpoint,
    pub(crate) target: Endpoint,
    pub(crate) observer: &'a dyn Observer,
    /// The warnings already shown, so that a later step does not repeat them.
    warned: RefCell<BTreeSet<String>>,
}

impl<'a> Migration<'a> {
    /// Creates a migration without sending any request.
    pub fn new(source: Client, target: Client, observer: &'a dyn Observer) -> Self {
        Self {
            source: Endpoint::new(source, Side::Source),
            target: Endpoint::new(target, Side::Target),
            observer,
            warned: RefCell::default(),
        }
    }

    /// The clients of the source and of the target.
    pub const fn clients(&self) -> (&Client, &Client) {
        (&self.source.client, &self.target.client)
    }

    pub(crate) fn warn_once(&self, text: String) {
        if self.warned.borrow_mut().insert(text.clone()) {
            self.observer.warning(&text);
        }
    }
}
