//! The functions and operators of CEL: each is a line in a table, with its signature and what it does.
//!
//! Names of types in signatures are those of `type_named`; a capital letter is any type, the same wherever it stands.
//! What comes before the dot in brackets is what a function is called on: `(string).size(): int`.

mod access;
mod convert;
mod format;
mod lists;
mod network;
mod numbers;
mod optional;
mod quantities;
mod strings;
mod times;
mod versions;

use std::collections::HashMap;
use std::sync::LazyLock;

use super::opaque::{
    AUTHORIZER, CIDR, DECISION, FORMAT, GROUP_CHECK, IP, PATH_CHECK, QUANTITY, RESOURCE_CHECK, SEMVER, URL,
};
use super::types::Type;
use super::value::Value;
use super::work::{Fault, Work};

pub(super) use convert::shown;
pub(super) use lists::{compare, equal, sort_by_keys};
pub(super) use optional::{none, some};

/// What comes of a call.
pub(super) type Outcome<'a> = Result<Value<'a>, Fault>;
/// What a function does. Its arguments are of the types that its signature says.
pub(super) type Run = for<'a> fn(&[Value<'a>], &mut Work) -> Outcome<'a>;
/// A line of a table.
type Entry = (&'static str, Run);

/// All functions of one name.
#[derive(Debug)]
pub(super) struct Function {
    pub(super) overloads: Vec<Overload>,
}

#[derive(Debug)]
pub(super) struct Overload {
    pub(super) is_member: bool,
    pub(super) args: Vec<Type>,
    pub(super) result: Type,
    run: Run,
    /// Whether only the evaluator knows it: cel-go accepts more for `dyn` arguments than it declares.
    pub(super) is_dynamic: bool,
}

static FUNCTIONS: LazyLock<HashMap<&'static str, Function>> = LazyLock::new(|| {
    let tables = [
        numbers::FUNCTIONS,
        lists::FUNCTIONS,
        lists::SETS,
        format::FUNCTIONS,
        strings::FUNCTIONS,
        convert::FUNCTIONS,
        times::FUNCTIONS,
        optional::FUNCTIONS,
        network::FUNCTIONS,
        quantities::FUNCTIONS,
        versions::FUNCTIONS,
        access::FUNCTIONS,
    ];
    let mut functions: HashMap<&'static str, Function> = HashMap::new();
    for &(signature, run) in tables.into_iter().flatten() {
        let (name, overload) = read(signature, run);
        functions.entry(name).or_insert_with(|| Function { overloads: Vec::new() }).overloads.push(overload);
    }
    functions
});

/// The functions of a name, such as `size`, `_+_` or `sets.contains`.
pub(super) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.get(name)
}

impl Function {
    /// Calls the one that takes these arguments.
    pub(super) fn call<'a>(&self, is_member: bool, args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
        work.charge(1)?;
        let takes = |overload: &&Overload| {
            overload.is_member == is_member
                && overload.args.len() == args.len()
                && overload.args.iter().zip(args).all(|(wanted, arg)| arg.fits(wanted))
        };
        match self.overloads.iter().find(takes) {
            Some(overload) => {
                let result = (overload.run)(args, work)?;
                if let Value::Bytes(bytes) = &result {
                    work.letters(bytes.len())?;
                }
                Ok(result)
            }
            None => no_overload(),
        }
    }
}

/// The arguments are none that the function takes.
fn no_overload<'a>() -> Outcome<'a> {
    Err(Fault::new("no such overload"))
}

/// Reads a line of a table.
fn read(signature: &'static str, run: Run) -> (&'static str, Overload) {
    let (is_dynamic, signature) =
        signature.strip_prefix("dynamic ").map_or((false, signature), |rest| (true, rest));
    let (head, result) = signature.rsplit_once("): ").unwrap_or((signature, "dyn"));
    let (of, head) = match head.strip_prefix('(').and_then(|head| head.split_once(").")) {
        Some((of, head)) => (Some(of), head),
        None => (None, head),
    };
    let (name, args) = head.split_once('(').unwrap_or((head, ""));
    let args = of.into_iter().chain(parts(args)).map(type_named).collect();
    (name, Overload { is_member: of.is_some(), args, result: type_named(result), run, is_dynamic })
}

/// What stands between the commas that are in no bracket.
fn parts(text: &'static str) -> Vec<&'static str> {
    let (mut depth, mut start, mut found) = (0, 0, Vec::new());
    for (at, letter) in text.char_indices() {
        match letter {
            '<' => depth += 1,
            '>' => depth -= 1,
            ',' if depth == 0 => {
                found.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    if !text.is_empty() {
        found.push(&text[start..]);
    }
    found
}

fn type_named(name: &'static str) -> Type {
    let name = name.trim();
    if let Some((outer, inner)) = name.strip_suffix('>').and_then(|name| name.split_once('<')) {
        let mut inner = parts(inner).into_iter().map(type_named);
        let mut next = || inner.next().unwrap_or(Type::Dyn);
        return match outer {
            "list" => Type::list(next()),
            "map" => Type::map(next(), next()),
            _ => Type::optional(next()),
        };
    }
    match name {
        "null" => Type::Null,
        "bool" => Type::Bool,
        "int" => Type::Int,
        "uint" => Type::Uint,
        "double" => Type::Double,
        "string" => Type::String,
        "bytes" => Type::Bytes,
        "timestamp" => Type::Timestamp,
        "duration" => Type::Duration,
        "type" => Type::Type,
        "ip" => Type::Opaque(IP),
        "cidr" => Type::Opaque(CIDR),
        "url" => Type::Opaque(URL),
        "quantity" => Type::Opaque(QUANTITY),
        "semver" => Type::Opaque(SEMVER),
        "format" => Type::Opaque(FORMAT),
        "authorizer" => Type::Opaque(AUTHORIZER),
        "path" => Type::Opaque(PATH_CHECK),
        "group" => Type::Opaque(GROUP_CHECK),
        "resource" => Type::Opaque(RESOURCE_CHECK),
        "decision" => Type::Opaque(DECISION),
        _ => match name.as_bytes() {
            [letter @ b'A'..=b'Z'] => Type::Any(char::from(*letter)),
            _ => Type::Dyn,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signatures_are_read() {
        let shown = |name: &str| -> Vec<String> {
            let function = find(name).unwrap_or_else(|| panic!("{name}"));
            let one = |overload: &Overload| {
                let args: Vec<String> = overload.args.iter().map(ToString::to_string).collect();
                format!(
                    "{}({}): {}",
                    if overload.is_member { "." } else { "" },
                    args.join(", "),
                    overload.result
                )
            };
            function.overloads.iter().map(one).collect()
        };
        assert_eq!(shown("sets.contains"), ["(list(A), list(A)): bool"]);
        assert_eq!(shown("isSorted"), [".(list(A)): bool"]);
        assert_eq!(shown("format.dns1123Label"), ["(): kubernetes.NamedFormat"]);
        assert_eq!(shown("@in"), ["(A, list(A)): bool", "(A, map(A, B)): bool"]);
        assert!(shown("size").contains(&".(string): int".to_owned()));
    }
}
