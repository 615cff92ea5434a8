//! The two clusters of a migration. Its steps are in their own modules.

use std::cell::RefCell;
use std::collections::BTreeSet;

use chronik_client::Client;

use crate::endpoint::Endpoint;
use crate::observer::Observer;
use crate::route::Side;

/// A source, a target, and the receiver of messages for the operator.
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

    pub(crate) fn warn_once(&self, text: String) {
        if self.warned.borrow_mut().insert(text.clone()) {
            self.observer.warning(&text);
        }
    }
}
