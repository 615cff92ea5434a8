//! Tests of JSON schemas through the crate's interface. Single quotes in the test schemas stand for double quotes.

mod compatibility;
mod parsing;
mod payloads;
mod soundness;

use crate::{Format, Import, Invalid, Schema};

const V4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const V2019: &str = "'$schema':'https://json-schema.org/draft/2019-09/schema'";
const V2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

/// Converts single quotes to double quotes, and expands `V4`, `V2019` and `V2020`.
fn json(text: &str) -> String {
    let text = text
        .replace("V4", V4)
        .replace("V2019", V2019)
        .replace("V2020", V2020);
    text.replace('\'', "\"")
}

fn parse_with(text: &str, imports: &[(&str, &str)]) -> Result<Schema, Invalid> {
    let imports = imports.iter().map(|(name, text)| Import {
        name: (*name).to_owned(),
        text: json(text),
    });
    Schema::parse(Format::Json, &json(text), &imports.collect::<Vec<_>>())
}

fn schema(text: &str) -> Schema {
    parse_with(text, &[]).unwrap_or_else(|cause| panic!("{text}: {cause}"))
}

/// Builds a schema with the definitions `d0` to `d{count}`. `NEXT` in `link` becomes a reference to the next
/// definition.
fn chain(count: usize, link: &str, last: &str) -> String {
    let links = (0..count).map(|index| {
        let next = format!("{{'$ref':'#/$defs/d{}'}}", index + 1);
        format!("'d{index}':{},", link.replace("NEXT", &next))
    });
    let links: String = links.collect();
    format!("{{V2020,'$ref':'#/$defs/d0','$defs':{{{links}'d{count}':{last}}}}}")
}

/// The columns of each line of a table.
fn rows<const N: usize>(table: &str) -> impl Iterator<Item = [&str; N]> {
    table.trim().lines().map(|line| {
        let columns: Vec<_> = line.split(" | ").map(str::trim).collect();
        columns.try_into().unwrap_or_else(|_| panic!("{line}"))
    })
}
