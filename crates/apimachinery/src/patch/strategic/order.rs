//! The order of a merged list: the patch's items in the patch's order, the server's own in the server's, and
//! the two interleaved as the server had them, as far as it knew both.

use std::collections::HashMap;

use serde_json::Value;

use super::identity;

/// What tells the items apart, in their order.
pub(super) fn identities<'a>(items: &'a [Value], merge_key: Option<&str>) -> Vec<&'a Value> {
    items.iter().filter_map(|item| identity(item, merge_key)).collect()
}

/// Where each stands first.
fn first_positions<'a>(order: &[&'a Value]) -> HashMap<&'a Value, usize> {
    // Of those that stand twice the first is the last to be written down.
    order.iter().enumerate().rev().map(|(index, id)| (*id, index)).collect()
}

pub(super) fn reorder(
    items: Vec<Value>,
    patch_order: &[&Value],
    server_order: &[&Value],
    merge_key: Option<&str>,
) -> Vec<Value> {
    let (patch_order, server_order) = (first_positions(patch_order), first_positions(server_order));
    let position =
        |order: &HashMap<&Value, usize>, item: &Value| order.get(identity(item, merge_key)?).copied();
    let mut patched: Vec<(usize, Value)> = Vec::new();
    let mut server_only: Vec<(Option<usize>, Value)> = Vec::new();
    for item in items {
        match position(&patch_order, &item) {
            Some(index) => patched.push((index, item)),
            None => server_only.push((position(&server_order, &item), item)),
        }
    }
    patched.sort_by_key(|(index, _)| *index);
    server_only.sort_by_key(|(index, _)| index.unwrap_or(usize::MAX));

    let mut ordered = Vec::with_capacity(patched.len() + server_only.len());
    let mut server_only = server_only.into_iter().peekable();
    for (_, item) in patched {
        let server_index = position(&server_order, &item);
        while let Some((_, server_item)) =
            server_only.next_if(|(index, _)| matches!((index, server_index), (Some(index), Some(server_index)) if *index < server_index))
        {
            ordered.push(server_item);
        }
        ordered.push(item);
    }
    ordered.extend(server_only.map(|(_, server_item)| server_item));
    ordered
}
