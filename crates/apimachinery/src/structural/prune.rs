//! Drops what a schema does not know (upstream: `schema/pruning`).

use serde_json::Value;

use super::limits::MAX_REPORT_BYTES;
use super::{META, Node};
use crate::schema::trail::Trail;

/// Prunes a whole object, which says what it is without being asked; answers with the paths of what was dropped.
pub(super) fn prune(object: &mut Value, root: Node<'_>) -> Vec<String> {
    let mut pruner = Pruner { dropped: Vec::new(), bytes: 0 };
    if let Value::Object(fields) = object {
        pruner.fields(fields, Some(root), true, root.preserves(), &Trail::top());
    }
    pruner.dropped.sort();
    pruner.dropped
}

struct Pruner {
    dropped: Vec<String>,
    /// The total length of the reported paths.
    bytes: usize,
}

impl Pruner {
    /// `keeps`: this is the item of a list that keeps what is not known.
    fn value(&mut self, value: &mut Value, node: Option<Node<'_>>, keeps: bool, trail: &Trail<'_>) {
        let keeps = keeps || node.is_some_and(Node::preserves);
        match value {
            Value::Object(fields) => {
                self.fields(fields, node, node.is_some_and(Node::is_embedded), keeps, trail);
            }
            Value::Array(items) => {
                let inside = node.and_then(Node::items);
                if keeps && inside.is_none() {
                    return;
                }
                for (at, item) in items.iter_mut().enumerate() {
                    self.value(item, inside, keeps, &trail.index(at));
                }
            }
            _ => {}
        }
    }

    fn fields(
        &mut self,
        fields: &mut serde_json::Map<String, Value>,
        node: Option<Node<'_>>,
        is_resource: bool,
        keeps: bool,
        trail: &Trail<'_>,
    ) {
        fields.retain(|name, value| {
            if is_resource && META.contains(&name.as_str()) {
                return true;
            }
            let here = trail.field(name);
            match node.and_then(|node| node.field(name)) {
                Some(inside) => self.value(value, inside, false, &here),
                None if keeps => {}
                None if self.bytes >= MAX_REPORT_BYTES => return false,
                None => {
                    let path = here.path().to_string();
                    self.bytes += path.len();
                    self.dropped.push(path);
                    return false;
                }
            }
            true
        });
    }
}
