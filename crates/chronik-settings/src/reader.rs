//! Reads typed values from the settings that a node was given.

use std::collections::BTreeMap;
use std::str::FromStr;

use chronik_config::{Endpoint, Key, Value, parse_endpoints};

use crate::setting::{InvalidSetting, Source};

pub(crate) struct Reader<'a>(pub(crate) &'a BTreeMap<String, (String, Source)>);

impl Reader<'_> {
    pub(crate) fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", |(text, _)| text)
    }

    pub(crate) fn invalid(&self, name: &str, problem: &str) -> InvalidSetting {
        InvalidSetting {
            name: name.to_owned(),
            source: self.0.get(name).map_or(Source::Default, |(_, s)| *s),
            problem: problem.to_owned(),
        }
    }

    pub(crate) fn get<T: Value>(&self, key: &Key<T>) -> T {
        key.read([self.text(key.name)])
    }

    pub(crate) fn parsed<T: FromStr>(&self, name: &str) -> Result<T, InvalidSetting> {
        let text = self.text(name);
        text.parse()
            .map_err(|_| self.invalid(name, &format!("cannot parse {text:?}")))
    }

    pub(crate) fn is_given(&self, name: &str) -> bool {
        let value = self.0.get(name);
        value.is_some_and(|(_, source)| *source != Source::Default)
    }

    pub(crate) fn endpoints(&self, name: &str) -> Result<Vec<Endpoint>, InvalidSetting> {
        parse_endpoints(self.text(name)).map_err(|e| self.invalid(name, &e.to_string()))
    }
}
