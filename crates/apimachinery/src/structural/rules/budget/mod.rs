//! Rules that could cost too much are refused with their definition, before any object is: the more a schema bounds its
//! lists, maps and texts, the more they may do (upstream: `apiextensions/validation/cel_validation.go`).

#[cfg(test)]
mod tests;

use serde_json::Value as Json;

use super::super::Node;
use super::super::extent::{LARGEST_REQUEST, Measured, measure};
use super::super::limits::check_paths;
use super::super::typed::type_of;
use super::{SELF, WORD, env};
use crate::cel::{Type, estimate};
use crate::field::{FieldError, Path};

/// What one rule may cost for an object (upstream: `StaticEstimatedCostLimit`).
const RULE_LIMIT: u64 = 10_000_000;
/// What all rules of a schema may (upstream: `StaticEstimatedCRDCostLimit`).
const SCHEMA_LIMIT: u64 = 100_000_000;
/// How many rules are named that make a schema too expensive.
const NAMED: usize = 4;

/// What the rules of a schema could cost too much, which stands at `path` in a definition.
pub fn check_costs(schema: &Json, path: &Path) -> Vec<FieldError> {
    let mut bill = Bill::default();
    // `check_schema` reports an oversized schema.
    if check_paths(schema, path).is_none() {
        walk(Node(schema), true, path, Some(1), &mut bill);
    }
    bill.finish(path)
}

#[derive(Default)]
struct Bill {
    errors: Vec<FieldError>,
    total: u64,
    /// The rules that cost most.
    largest: Vec<(u64, Path)>,
}

impl Bill {
    fn add(&mut self, what: &str, cost: u64, path: Path) {
        if cost > RULE_LIMIT {
            self.errors.push(FieldError::forbidden(&path, too_much(what, cost, RULE_LIMIT)));
        }
        self.total = self.total.saturating_add(cost);
        if cost >= SCHEMA_LIMIT / 100 {
            self.largest.push((cost, path));
        }
    }

    fn finish(mut self, path: &Path) -> Vec<FieldError> {
        if self.total <= SCHEMA_LIMIT {
            return self.errors;
        }
        self.largest.sort_by_key(|(cost, _)| std::cmp::Reverse(*cost));
        for (_, path) in self.largest.iter().take(NAMED) {
            let words =
                "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            self.errors.push(FieldError::forbidden(path, words));
        }
        let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
        self.errors.push(FieldError::forbidden(path, too_much(what, self.total, SCHEMA_LIMIT)));
        self.errors
    }
}

fn too_much(what: &str, cost: u64, limit: u64) -> String {
    let times = cost as f64 / limit as f64;
    let factor = match times {
        times if times > 100.0 => "more than 100x".to_owned(),
        // Nobody is told that it is 1.0 times as much.
        times if times < 1.5 => format!("{times:.6}x"),
        times => format!("{times:.1}x"),
    };
    format!(
        "{what} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}

/// `times`: how many such values an object may have; `None`: nothing above them says it.
fn walk(node: Node<'_>, is_resource: bool, path: &Path, times: Option<u64>, bill: &mut Bill) {
    let subject = node
        .list(WORD)
        .first()
        .and_then(|_| type_of(node, is_resource, SELF).zip(measure(node, is_resource)));
    for (at, rule) in node.list(WORD).iter().enumerate() {
        let place = path.child(WORD).index(at);
        let Some(costs) = subject.as_ref().and_then(|(of, measured)| costs(rule, of, measured)) else {
            continue;
        };
        let times = times.unwrap_or(costs.times);
        bill.add("estimated rule cost", costs.rule.saturating_mul(times), place.child("rule"));
        if let Some(message) = costs.message {
            bill.add("estimated messageExpression cost", message, place.child("messageExpression"));
        }
    }
    let below = times.zip(children(node)).map(|(times, each)| times.saturating_mul(each));
    if let Some(items) = node.items() {
        walk(items, items.is_embedded(), &path.child("items"), below, bill);
    }
    for (name, property) in node.properties().into_iter().flatten() {
        let property = Node(property);
        walk(property, property.is_embedded(), &path.child("properties").key(name), below, bill);
    }
    if let Some(Some(inside)) = node.additional() {
        walk(inside, inside.is_embedded(), &path.child("additionalProperties"), below, bill);
    }
}

/// How many values a value holds of each schema within its own; `None`: nothing bounds them.
fn children(node: Node<'_>) -> Option<u64> {
    match node.type_name() {
        "object" if node.additional().is_some() => node.limit("maxProperties"),
        "array" => node.limit("maxItems"),
        _ => Some(1),
    }
}

struct Costs {
    rule: u64,
    message: Option<u64>,
    /// How many such values fit into a request.
    times: u64,
}

/// `None` for a rule that makes no sense, which is refused for that.
fn costs(rule: &Json, of: &Type, (extent, least): &Measured) -> Option<Costs> {
    let env = env(rule, of);
    let said = |word: &str| rule[word].as_str().map(str::trim).filter(|text| !text.is_empty());
    let cost = |text: &str| estimate(text, &env, extent);
    Some(Costs {
        rule: cost(said("rule")?)?,
        message: said("messageExpression").and_then(cost),
        times: LARGEST_REQUEST / (least + 1),
    })
}
