//! `anyOf`, `oneOf`, `allOf` and `not` (upstream: `validate/schema_props.go` of kube-openapi).

use serde_json::Value;

use super::Node;
use super::check::{Checker, Found, nowhere};
use crate::schema::trail::Trail;

impl Checker<'_> {
    /// What the schemas within the schema say of the same value.
    pub(super) fn nested(&self, node: Node<'_>, value: &Value, trail: &Trail<'_>) -> Found {
        let mut found = Found { matched: 1, ..Found::default() };
        // Returns the number of alternatives, the number that match, and the combined result.
        let each = |word: &str, combine: fn(Found, Found) -> Found| {
            let (schemas, mut fits) = (node.list(word), 0);
            let results = schemas.iter().map(|inner| self.value(Node(inner), value, None, trail));
            let combined = results.inspect(|one| fits += usize::from(one.errors.is_empty())).reduce(combine);
            (schemas.len(), fits, combined.unwrap_or_default())
        };
        let said = |words: &str| nowhere(format!("{:?} must {words}", trail.path().as_str()));

        let (count, fits, any) = each("anyOf", best);
        if count > 0 && fits == 0 {
            found.errors.push(said("validate at least one schema (anyOf)"));
            found.merge(any);
        }
        let (count, fits, one) = each("oneOf", best);
        if count > 0 && fits != 1 {
            let how = match fits {
                0 => "Found none valid".to_owned(),
                count => format!("Found {count} valid alternatives"),
            };
            found.errors.push(said(&format!("validate one and only one schema (oneOf). {how}")));
            if fits == 0 {
                found.merge(one);
            }
        }
        let (count, fits, all) = each("allOf", |mut all, next| {
            all.merge(next);
            all
        });
        if fits != count {
            let how = if fits == 0 { ". None validated" } else { "" };
            found.merge(all);
            found.errors.push(said(&format!("validate all the schemas (allOf){how}")));
        }
        let not = node.0.get("not").filter(|not| not.is_object());
        if not.is_some_and(|not| self.value(Node(not), value, None, trail).errors.is_empty()) {
            found.errors.push(said("not validate the schema (not)"));
        }
        found
    }
}

/// The first of those that come nearest.
fn best(best: Found, next: Found) -> Found {
    if next.matched > best.matched { next } else { best }
}
