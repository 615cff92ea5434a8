//! The parser for filter expressions. Keywords are case-insensitive.
//!
//! ```text
//! any       = all { ("or" | "||") all }
//! all       = unary { ("and" | "&&") unary }
//! unary     = ("not" | "!") unary | "(" any ")" | FIELD test
//! test      = ("=" | "==" | "!=" | "<>" | "<" | "<=" | ">" | ">=") literal
//!           | ["not"] ("exists" | "contains" literal | "in" "(" literal { "," literal } ")")
//! literal   = STRING | NUMBER | "true" | "false" | "null"
//! ```

use std::cmp::Ordering;

use chronik_types::Decimal;

use super::{Expression, Filter, Literal, Test};
use crate::field::{Field, Part};
use crate::syntax::{Cursor, SyntaxError};
use crate::time::parse_time;
use crate::{Search, SearchIn};

/// Must not exceed the number of bits in the masks of `Filter`.
const CONDITIONS_MAX: usize = 32;
const LITERALS_MAX: usize = 256;
const DEPTH_MAX: usize = 32;

type Parsed<T> = Result<T, SyntaxError>;
type Passes = fn(Ordering) -> bool;

const ORDERS: [(&str, Passes); 4] = [
    ("<=", Ordering::is_le),
    (">=", Ordering::is_ge),
    ("<", Ordering::is_lt),
    (">", Ordering::is_gt),
];

struct Parser<'a> {
    cursor: Cursor<'a>,
    filter: Filter,
    literals: usize,
    now: i64,
}

pub(super) fn parse(text: &str, now: i64) -> Parsed<Filter> {
    let mut parser = Parser {
        cursor: Cursor::new(text)?,
        filter: Filter::default(),
        literals: 0,
        now,
    };
    if !text.trim().is_empty() {
        parser.filter.expression = Some(parser.any(0)?);
    }
    match parser.cursor.skip_spaces().rest() {
        "" => Ok(parser.filter),
        _ => Err(parser
            .cursor
            .expected("`and`, `or` or the end of the filter")),
    }
}

impl Parser<'_> {
    fn keyword(&mut self, keyword: &str) -> bool {
        self.cursor.skip_spaces().keyword(keyword)
    }

    fn symbol(&mut self, symbol: &str) -> bool {
        self.cursor.skip_spaces().symbol(symbol)
    }

    fn require(&mut self, symbol: &str, expected: &str) -> Parsed<()> {
        if self.symbol(symbol) {
            Ok(())
        } else {
            Err(self.cursor.expected(expected))
        }
    }

    fn any(&mut self, depth: usize) -> Parsed<Expression> {
        let mut parts = vec![self.all(depth)?];
        while self.keyword("or") || self.symbol("||") {
            parts.push(self.all(depth)?);
        }
        Ok(Expression::Any(parts))
    }

    fn all(&mut self, depth: usize) -> Parsed<Expression> {
        let mut parts = vec![self.unary(depth)?];
        while self.keyword("and") || self.symbol("&&") {
            parts.push(self.unary(depth)?);
        }
        Ok(Expression::All(parts))
    }

    fn unary(&mut self, depth: usize) -> Parsed<Expression> {
        if depth > DEPTH_MAX {
            return Err(self
                .cursor
                .error(format!("a filter is nested at most {DEPTH_MAX} deep")));
        }
        if self.keyword("not") || self.symbol("!") {
            return Ok(Expression::Not(Box::new(self.unary(depth + 1)?)));
        }
        if self.symbol("(") {
            let inner = self.any(depth + 1)?;
            self.require(")", "`and`, `or` or a closing parenthesis")?;
            return Ok(inner);
        }
        let index = self.filter.fields.len();
        if index == CONDITIONS_MAX {
            let text = format!(
                "a filter has at most {CONDITIONS_MAX} conditions; `in (...)` counts as one"
            );
            return Err(self.cursor.error(text));
        }
        let field = Field::parse(&mut self.cursor)?;
        let is_negated = self.keyword("not");
        let test = if is_negated {
            self.word_test(&field, "`in`, `contains` or `exists`")?
        } else {
            self.test(&field)?
        };
        self.filter.fields.push(field);
        self.filter.tests.push(test);
        Ok(if is_negated {
            Expression::Not(Box::new(Expression::Condition(index)))
        } else {
            Expression::Condition(index)
        })
    }

    fn test(&mut self, field: &Field) -> Parsed<Test> {
        if self.symbol("==") || self.symbol("=") {
            return Ok(Test::OneOf(vec![self.literal(field)?]));
        }
        if self.symbol("!=") || self.symbol("<>") {
            return Ok(Test::Differs(self.literal(field)?));
        }
        match ORDERS.into_iter().find(|(symbol, _)| self.symbol(symbol)) {
            Some((_, passes)) => Ok(Test::Ordered(passes, self.non_null(field)?)),
            None => self.word_test(field, "=, !=, <, <=, >, >=, `in`, `contains` or `exists`"),
        }
    }

    fn word_test(&mut self, field: &Field, expected: &str) -> Parsed<Test> {
        if self.keyword("exists") {
            return Ok(Test::Exists);
        }
        if self.keyword("contains") {
            let text = match self.non_null(field)? {
                Literal::Number(text) | Literal::Text(text) => text,
                Literal::Null => String::new(),
            };
            return Ok(Test::Contains(Box::new(Search::new(&text, SearchIn::All))));
        }
        if !self.keyword("in") {
            return Err(self.cursor.expected(expected));
        }
        self.require("(", "a list in parentheses")?;
        let mut literals = vec![self.literal(field)?];
        while self.symbol(",") {
            literals.push(self.literal(field)?);
        }
        self.require(")", "a comma or a closing parenthesis")?;
        Ok(Test::OneOf(literals))
    }

    fn non_null(&mut self, field: &Field) -> Parsed<Literal> {
        let start = self.cursor.skip_spaces().clone();
        match self.literal(field)? {
            Literal::Null => Err(start.error("null can only be compared with =, != or `in`")),
            literal => Ok(literal),
        }
    }

    fn literal(&mut self, field: &Field) -> Parsed<Literal> {
        let start = self.cursor.skip_spaces().clone();
        self.literals += 1;
        if self.literals > LITERALS_MAX {
            return Err(start.error(format!("a filter has at most {LITERALS_MAX} values")));
        }
        match self.cursor.string()? {
            Some(text) if field.part == Part::Timestamp => {
                let millis = parse_time(&text, self.now).map_err(|error| start.error(error))?;
                return Ok(Literal::Number(millis.to_string()));
            }
            Some(text) => return Ok(Literal::Text(text)),
            None => {}
        }
        let word = self
            .cursor
            .take_while(|c| c.is_alphanumeric() || "_-+.:@".contains(c));
        match word.to_ascii_lowercase().as_str() {
            "" => Err(start.expected("a number, text in quotes, true, false or null")),
            "null" => Ok(Literal::Null),
            truth @ ("true" | "false") => Ok(Literal::Text(truth.to_owned())),
            _ if Decimal::parse_json(word).is_some() => Ok(Literal::Number(word.to_owned())),
            _ => Err(start.error(format!("text needs quotes: \"{word}\""))),
        }
    }
}
