//! Questions to the authorizer (upstream: `pkg/cel/library/authz.go`), and names in JSON patches.

use std::sync::Arc;

use super::{Entry, Outcome, no_overload};
use crate::cel::opaque::{Opaque, Question, Step};
use crate::cel::value::Value::{self, Bool, String};
use crate::cel::work::Work;

/// An expression can pay for two questions (upstream's price).
const PRICE: u64 = 350_000;

pub(super) const FUNCTIONS: &[Entry] = &[
    ("(authorizer).path(string): path", |args, work| {
        narrowed(args, work, |question, path| (question.step, question.path) = (Step::Path, path))
    }),
    ("(authorizer).group(string): group", |args, work| {
        narrowed(args, work, |question, group| (question.step, question.group) = (Step::Group, group))
    }),
    ("(authorizer).serviceAccount(string, string): authorizer", |args, work| match args {
        [Value::Opaque(Opaque::Question(question)), String(namespace), String(name)] => {
            let mut question = Question::clone(question);
            question.account = Some((namespace.to_string(), name.to_string()));
            charged(question, work)
        }
        _ => no_overload(),
    }),
    ("(group).resource(string): resource", |args, work| {
        narrowed(args, work, |question, resource| {
            (question.step, question.resource) = (Step::Resource, resource);
        })
    }),
    ("(resource).subresource(string): resource", |args, work| {
        narrowed(args, work, |question, part| question.subresource = part)
    }),
    ("(resource).namespace(string): resource", |args, work| {
        narrowed(args, work, |question, namespace| question.namespace = namespace)
    }),
    ("(resource).name(string): resource", |args, work| {
        narrowed(args, work, |question, name| question.name = name)
    }),
    // Roles know no selectors.
    ("(resource).fieldSelector(string): resource", |args, work| narrowed(args, work, |_, _| {})),
    ("(resource).labelSelector(string): resource", |args, work| narrowed(args, work, |_, _| {})),
    ("(path).check(string): decision", check),
    ("(resource).check(string): decision", check),
    ("(decision).allowed(): bool", |args, _| match args {
        [Value::Opaque(Opaque::Decision(decision))] => Ok(Bool(decision.allowed)),
        _ => no_overload(),
    }),
    ("(decision).reason(): string", |args, _| match args {
        [Value::Opaque(Opaque::Decision(decision))] => Ok(Value::text(decision.reason.as_str())),
        _ => no_overload(),
    }),
    ("(decision).errored(): bool", |_, _| Ok(Bool(false))),
    ("(decision).error(): string", |_, _| Ok(Value::text(""))),
    ("jsonpatch.escapeKey(string): string", |args, work| match args {
        [String(key)] => {
            work.letters(key.len() * 2)?;
            Ok(Value::text(key.replace('~', "~0").replace('/', "~1")))
        }
        _ => no_overload(),
    }),
];

fn narrowed<'a>(
    args: &[Value<'a>],
    work: &mut Work,
    narrow: fn(&mut Question<'a>, std::string::String),
) -> Outcome<'a> {
    match args {
        [Value::Opaque(Opaque::Question(question)), String(word)] => {
            let mut question = Question::clone(question);
            narrow(&mut question, word.to_string());
            charged(question, work)
        }
        _ => no_overload(),
    }
}

/// Charges for the strings that were copied into a question.
fn charged<'a>(question: Question<'a>, work: &mut Work) -> Outcome<'a> {
    let Question { account, path, group, resource, subresource, namespace, name, .. } = &question;
    let account = account.iter().flat_map(|(namespace, name)| [namespace, name]);
    work.bytes(
        account.chain([path, group, resource, subresource, namespace, name]).map(|text| text.len()).sum(),
    )?;
    Ok(Value::Opaque(Opaque::Question(Arc::new(question))))
}

fn check<'a>(args: &[Value<'a>], work: &mut Work) -> Outcome<'a> {
    work.charge(PRICE)?;
    match args {
        [Value::Opaque(Opaque::Question(question)), String(verb)] => {
            let mut question = Question::clone(question);
            question.verb = verb.to_string();
            let decision = question.authorizer.decide(&question);
            Ok(Value::Opaque(Opaque::Decision(Arc::new(decision))))
        }
        _ => no_overload(),
    }
}
