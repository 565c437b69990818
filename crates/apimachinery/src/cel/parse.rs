//! Reads expressions (language definition, "Syntax" and "Macros").

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};

use super::check::is_type_name;
use super::escape::is_reserved;
use super::issue::Issue;
use super::library;
use super::syntax::{Access, Expr, How, Kind, Literal, Loop};
use super::token::{Token, tokens};

/// The longest text, in letters (upstream: `expressionSizeCodePointLimit`).
const LONGEST: usize = 100_000;
/// The limit on nesting and on operator and member chains (upstream: `maxRecursionDepth`, plus the leaf).
const DEEPEST: usize = 251;

/// The binary operators, from the lowest precedence to the highest.
const PRECEDENCE: [&[&str]; 5] =
    [&["||"], &["&&"], &["==", "!=", "<", "<=", ">", ">=", "in"], &["+", "-"], &["*", "/", "%"]];

type Parsed = Result<Expr, Issue>;

pub(super) fn parse(text: &str) -> Parsed {
    let length = text.chars().count();
    if length > LONGEST {
        let words = format!("expression code point size exceeds limit: size: {length}, limit {LONGEST}");
        return Err(Issue::new(0, words));
    }
    let mut parser = Parser { tokens: tokens(text)?, next: 0, depth: 0 };
    let root = parser.expression()?;
    match parser.peek() {
        Token::End => Ok(root),
        _ => Err(parser.unexpected("the end of the expression")),
    }
}

/// Binary operators, each with its position and its right operand.
type Operations = VecDeque<(usize, &'static str, Expr)>;

/// The functions that recurse are kept small: an unoptimized build gives every temporary its own stack slot.
struct Parser {
    tokens: Vec<(usize, Token)>,
    next: usize,
    depth: usize,
}

impl Parser {
    fn peek(&self) -> &Token {
        &self.tokens[self.next].1
    }

    fn at(&self) -> usize {
        self.tokens[self.next].0
    }

    fn advance(&mut self) -> Token {
        let token = self.tokens[self.next].1.clone();
        self.next += usize::from(self.next + 1 < self.tokens.len());
        token
    }

    /// Takes the sign when it comes next; answers with where it stood.
    fn sign(&mut self, sign: &str) -> Option<usize> {
        let at = self.at();
        (matches!(self.peek(), Token::Sign(next) if *next == sign)).then(|| {
            self.advance();
            at
        })
    }

    fn expect(&mut self, sign: &str) -> Result<usize, Issue> {
        self.sign(sign).ok_or_else(|| self.unexpected(&format!("'{sign}'")))
    }

    fn unexpected(&self, wanted: &str) -> Issue {
        let found = match self.peek() {
            Token::End => "<EOF>".to_owned(),
            Token::Name(name) => name.to_string(),
            Token::Sign(sign) => (*sign).to_owned(),
            _ => "literal".to_owned(),
        };
        Issue::syntax(self.at(), format!("mismatched input '{found}' expecting {wanted}"))
    }

    fn node(at: usize, kind: Kind) -> Parsed {
        let mut node = Expr { at, height: 0, kind };
        node.height = 1 + node.parts().iter().map(|part| part.height).max().unwrap_or_default();
        if node.height > DEEPEST {
            return Err(Issue::new(at, format!("expression recursion limit exceeded: {DEEPEST}")));
        }
        Ok(node)
    }

    fn call(at: usize, name: &str, is_member: bool, args: Vec<Expr>) -> Parsed {
        Self::node(
            at,
            Kind::Call {
                name: name.into(),
                function: library::find(name),
                specialized: OnceLock::new(),
                is_member,
                args,
            },
        )
    }

    /// `a ? b : c`
    fn expression(&mut self) -> Parsed {
        self.depth += 1;
        if self.depth > DEEPEST {
            return Err(Issue::new(self.at(), format!("expression recursion limit exceeded: {DEEPEST}")));
        }
        let mut whole = self.binary();
        if let Some(at) = self.sign("?") {
            whole = whole.and_then(|condition| self.conditional(at, condition));
        }
        self.depth -= 1;
        whole
    }

    fn conditional(&mut self, at: usize, condition: Expr) -> Parsed {
        let then = self.binary()?;
        self.expect(":")?;
        let other = self.expression()?;
        Self::node(at, Kind::If(Box::new([condition, then, other])))
    }

    /// Parses all operands before applying precedence, so that nested expressions do not recurse through each level.
    fn binary(&mut self) -> Parsed {
        let (first, mut rest) = (self.unary()?, Operations::new());
        loop {
            let (at, operator) = match self.peek() {
                Token::Sign(sign) if PRECEDENCE.iter().any(|level| level.contains(sign)) => {
                    (self.at(), *sign)
                }
                Token::Name(name) if **name == *"in" => (self.at(), "in"),
                _ => return combine(first, &mut rest, &PRECEDENCE),
            };
            self.advance();
            rest.push_back((at, operator, self.unary()?));
        }
    }

    fn unary(&mut self) -> Parsed {
        if matches!(self.peek(), Token::Sign("!" | "-")) { self.prefixed() } else { self.member() }
    }

    fn prefixed(&mut self) -> Parsed {
        for (sign, name) in [("!", "!_"), ("-", "-_")] {
            let Some(at) = self.sign(sign) else { continue };
            // Two of them are none.
            let mut is_odd = true;
            while self.sign(sign).is_some() {
                is_odd = !is_odd;
            }
            let inner = match self.peek() {
                Token::Int(_) | Token::Double(_) if sign == "-" && is_odd => return self.negative(at),
                _ => self.member()?,
            };
            return if is_odd { Self::call(at, name, false, vec![inner]) } else { Ok(inner) };
        }
        self.member()
    }

    /// A number below zero: the least of them is none without its sign.
    fn negative(&mut self, at: usize) -> Parsed {
        let literal = match self.advance() {
            Token::Int(value) => 0_i64.checked_sub_unsigned(value).map(Literal::Int),
            Token::Double(value) => Some(Literal::Double(-value)),
            _ => None,
        };
        let literal = literal.ok_or_else(|| Issue::syntax(at, "invalid int literal"))?;
        let number = Self::node(at, Kind::Literal(literal))?;
        self.suffixes(number)
    }

    fn member(&mut self) -> Parsed {
        let primary = self.primary()?;
        self.suffixes(primary)
    }

    /// `.field`, `.function(…)`, `[index]`, `.Type{…}`
    fn suffixes(&mut self, mut of: Expr) -> Parsed {
        loop {
            let at = self.at();
            of = match self.peek() {
                Token::Sign(".") => self.field_or_call(at, of),
                Token::Sign("[") => self.index(at, of),
                Token::Sign("{") => match qualified(&of) {
                    Some(name) => self.made(at, name.into()),
                    None => break,
                },
                _ => break,
            }?;
        }
        Ok(of)
    }

    fn field_or_call(&mut self, at: usize, of: Expr) -> Parsed {
        self.advance();
        let how = if self.sign("?").is_some() { Access::Optional } else { Access::Plain };
        let field = match self.peek() {
            Token::Name(name) if !matches!(&**name, "true" | "false" | "null" | "in") => Arc::clone(name),
            _ => return Err(self.unexpected("a name")),
        };
        self.advance();
        if how == Access::Plain
            && let Some(open) = self.sign("(")
        {
            return member_call(open, of, &field, self.arguments(")")?);
        }
        select(at, of, field, how)
    }

    fn index(&mut self, at: usize, of: Expr) -> Parsed {
        self.advance();
        let name = if self.sign("?").is_some() { "_[?_]" } else { "_[_]" };
        self.enclosed("]").and_then(|index| Self::call(at, name, false, vec![of, index]))
    }

    /// Parses an expression and its closing bracket.
    fn enclosed(&mut self, end: &str) -> Parsed {
        self.expression().and_then(|inner| self.expect(end).map(|_| inner))
    }

    fn primary(&mut self) -> Parsed {
        let (at, before) = (self.at(), self.next);
        match self.advance() {
            Token::Name(name) if !is_reserved(&name) => match self.sign("(") {
                Some(open) => self.arguments(")").and_then(|args| global_call(open, &name, args)),
                None => Self::node(at, Kind::Name(name)),
            },
            Token::Sign("(") => self.enclosed(")"),
            Token::Sign("[") => self.list(at),
            Token::Sign("{") => self.map(at),
            // A leading dot asks for the outermost name, and there are no others.
            Token::Sign(".") if matches!(self.peek(), Token::Name(_)) => self.primary(),
            _ => {
                self.next = before;
                self.literal(at)
            }
        }
    }

    fn literal(&mut self, at: usize) -> Parsed {
        let literal = match self.peek().clone() {
            Token::Name(name) => match &*name {
                "true" => Literal::Bool(true),
                "false" => Literal::Bool(false),
                "null" => Literal::Null,
                word => return Err(Issue::syntax(at, format!("reserved identifier: {word}"))),
            },
            Token::Int(value) => {
                let value = i64::try_from(value).map_err(|_| Issue::syntax(at, "invalid int literal"))?;
                Literal::Int(value)
            }
            Token::Uint(value) => Literal::Uint(value),
            Token::Double(value) => Literal::Double(value),
            Token::Text(text) => Literal::Text(text),
            Token::Bytes(bytes) => Literal::Bytes(bytes),
            _ => return Err(self.unexpected("an expression")),
        };
        self.advance();
        Self::node(at, Kind::Literal(literal))
    }

    fn arguments(&mut self, end: &str) -> Result<Vec<Expr>, Issue> {
        let mut args = Vec::new();
        while self.sign(end).is_none() {
            if !args.is_empty() {
                self.expect(",")?;
            }
            args.push(self.expression()?);
        }
        Ok(args)
    }

    /// Entries up to the closing sign; a comma may follow the last one.
    fn entries<T>(
        &mut self,
        end: &str,
        mut entry: impl FnMut(&mut Self, bool) -> Result<T, Issue>,
    ) -> Result<Vec<T>, Issue> {
        let mut all = Vec::new();
        if self.sign(",").is_some() {
            return self.expect(end).map(|_| all);
        }
        while self.sign(end).is_none() {
            let is_optional = self.sign("?").is_some();
            all.push(entry(self, is_optional)?);
            if self.sign(",").is_none() {
                self.expect(end)?;
                break;
            }
        }
        Ok(all)
    }

    fn list(&mut self, at: usize) -> Parsed {
        let items = self.entries("]", |parser, is_optional| Ok((is_optional, parser.expression()?)))?;
        Self::node(at, Kind::List(items))
    }

    fn map(&mut self, at: usize) -> Parsed {
        let entries = self.entries("}", |parser, is_optional| {
            let key = parser.expression()?;
            parser.expect(":")?;
            Ok((is_optional, key, parser.expression()?))
        })?;
        Self::node(at, Kind::Map(entries))
    }

    fn made(&mut self, at: usize, name: Arc<str>) -> Parsed {
        self.advance();
        let fields = self.entries("}", |parser, is_optional| {
            let Token::Name(field) = parser.peek().clone() else { return Err(parser.unexpected("a name")) };
            parser.advance();
            parser.expect(":")?;
            Ok((is_optional, field, parser.expression()?))
        })?;
        Self::node(at, Kind::Made { name, fields })
    }
}

/// Applies the leading operations that belong to the given precedence levels.
fn combine(first: Expr, rest: &mut Operations, levels: &[&[&str]]) -> Parsed {
    let (Some((level, higher)), false) = (levels.split_first(), rest.is_empty()) else { return Ok(first) };
    let mut left = combine(first, rest, higher)?;
    // `&&` and `||` take any number of operands, so a long chain does not nest.
    let (start, mut operands) = (rest.front().map_or(0, |(at, ..)| *at), Vec::new());
    while rest.front().is_some_and(|(_, operator, _)| level.contains(operator))
        && let Some((at, operator, right)) = rest.pop_front()
    {
        let right = combine(right, rest, higher)?;
        match operator {
            "&&" | "||" => operands.push(right),
            "in" => left = Parser::call(at, "@in", false, vec![left, right])?,
            _ => left = Parser::call(at, &format!("_{operator}_"), false, vec![left, right])?,
        }
    }
    if operands.is_empty() {
        return Ok(left);
    }
    operands.insert(0, left);
    Parser::node(start, if level.contains(&"&&") { Kind::And(operands) } else { Kind::Or(operands) })
}

/// `a.b.c`, when the expression is nothing but that.
fn qualified(of: &Expr) -> Option<String> {
    match &of.kind {
        Kind::Name(name) => Some(name.to_string()),
        Kind::Select { of, field, how: Access::Plain } => Some(format!("{}.{field}", qualified(of)?)),
        _ => None,
    }
}

/// Builds a field selection, unless it completes the name of a type or constant.
fn select(at: usize, of: Expr, field: Arc<str>, how: Access) -> Parsed {
    let mut node = Parser::node(at, Kind::Select { of: Box::new(of), field, how })?;
    // No such name has more than four parts.
    match (node.height <= 4).then(|| qualified(&node)).flatten().as_deref() {
        Some("google.protobuf.NullValue.NULL_VALUE") => node.kind = Kind::Literal(Literal::Int(0)),
        Some(name) if is_type_name(name) => node.kind = Kind::Name(name.into()),
        _ => {}
    }
    Ok(node)
}

fn global_call(at: usize, name: &str, mut args: Vec<Expr>) -> Parsed {
    if name != "has" || args.len() != 1 {
        return Parser::call(at, name, false, args);
    }
    match args.remove(0).kind {
        Kind::Select { of, field, how: Access::Plain } => {
            Parser::node(at, Kind::Select { of, field, how: Access::Test })
        }
        // In `has(net.IP)`, `net` is a variable.
        Kind::Name(name) if name.starts_with("net.") => {
            let of = Box::new(Parser::node(at, Kind::Name("net".into()))?);
            Parser::node(at, Kind::Select { of, field: name["net.".len()..].into(), how: Access::Test })
        }
        _ => Err(Issue::new(at, "invalid argument to has() macro")),
    }
}

fn member_call(at: usize, of: Expr, name: &str, mut args: Vec<Expr>) -> Parsed {
    // `sets.contains(a, b)`: a function whose name has a dot.
    let full = qualified(&of).map(|space| format!("{space}.{name}"));
    if let Some(full) = full.filter(|full| library::find(full).is_some()) {
        return Parser::call(at, &full, false, args);
    }
    let macros = match (name, args.len()) {
        ("all", 2 | 3) => Some((How::All, args.len() - 1)),
        ("exists", 2 | 3) => Some((How::Exists, args.len() - 1)),
        ("exists_one", 2 | 3) | ("existsOne", 2 | 3) => Some((How::ExistsOne, args.len() - 1)),
        ("sortBy", 2) => Some((How::SortBy, 1)),
        ("filter", 2) => Some((How::Filter, 1)),
        ("map", 2 | 3) => Some((How::Map, 1)),
        ("transformList", 3 | 4) => Some((How::Map, 2)),
        ("transformMap", 3 | 4) => Some((How::TransformMap, 2)),
        ("transformMapEntry", 3 | 4) => Some((How::TransformMapEntry, 2)),
        ("optMap", 2) => Some((How::OptMap, 1)),
        ("optFlatMap", 2) => Some((How::OptFlatMap, 1)),
        _ => None,
    };
    let Some((how, variables)) = macros else {
        args.insert(0, of);
        return Parser::call(at, name, true, args);
    };
    let mut names = Vec::new();
    for variable in args.drain(..variables) {
        match variable.kind {
            Kind::Name(name) if !names.contains(&name) => names.push(name),
            _ => return Err(Issue::new(variable.at, "argument must be a simple name")),
        }
    }
    let Some(body) = args.pop() else { return Err(Issue::new(at, "the macro has no expression")) };
    Parser::node(at, Kind::Loop(Box::new(Loop { how, over: of, names, filter: args.pop(), body })))
}
