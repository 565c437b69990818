//! Turns the objects of a restore into a copy that other people can be given.
//!
//! [`for_restore`] gives generated databases their own passwords, and marks the original's other Secrets.
//! [`for_branch`] leaves those out, and also decides where each volume's data comes from. The caller supplies new
//! passwords, and writes the result.
//!
//! **Invariant: no object of a branch has a password of the source's databases, or a Secret that was not named.**

mod branch;
mod databases;
mod secrets;
mod stock;
mod substitution;
#[cfg(test)]
mod tests;
mod volumes;

use apimachinery::meta::ObjectExt;
use plan_core::World;
use serde_json::Value;
use storage_plan::branch::COPIED_FROM;
use storage_plan::manifests::{accounts, id, kind};
use storage_plan::restore::{Restore, selection};
use templates::{Catalog, Purpose};

pub use branch::{Contents, Request, for_branch};
pub use stock::with_password_reset;
pub use volumes::Origin;

/// The inputs beside the objects.
pub struct Environment<'a> {
    /// The cluster, in which the copy may partly exist.
    pub world: &'a World,
    /// The templates of generated databases.
    pub catalog: &'a Catalog,
    /// Returns random letters and digits.
    pub new_password: &'a mut dyn FnMut() -> String,
}

/// Adjusts the objects of a restore into another namespace.
///
/// # Errors
///
/// Returns a message if a generated database cannot be copied, or a named Secret does not exist.
pub fn for_restore(
    env: &mut Environment<'_>,
    restore: &Restore,
    objects: &mut Vec<Value>,
) -> Result<(), String> {
    let named = &restore.spec.copy_secrets;
    secrets::check_names(objects, named)?;
    // These save earlier versions of the original's Secrets.
    objects.retain(|object| !object["type"].as_str().is_some_and(|kind| kind.starts_with("stead.dev/")));
    let copies = databases::replace(env, objects, Purpose::Restore)?;
    let own = Vec::from_iter(copies.iter().map(|copy| id(&copy.copy.secret)));
    let passwords = Vec::from_iter(copies.into_iter().flat_map(|copy| copy.copy.passwords));
    for object in objects.iter_mut().filter(|object| !own.contains(&id(object))) {
        substitution::apply(object, &passwords);
        let is_unnamed = kind(object) == "Secret" && !named.iter().any(|name| name == object.name());
        if is_unnamed && accounts::of_token(object).is_none() {
            object["metadata"]["annotations"][COPIED_FROM] = restore.source_namespace().into();
        }
    }
    sort(objects, &own);
    Ok(())
}

/// Puts objects into creation order. Those that define passwords come first, so that an interrupted restore finds the
/// passwords that it has written into others.
fn sort(objects: &mut [Value], with_passwords: &[String]) {
    selection::sort(objects);
    objects.sort_by_key(|object| !with_passwords.contains(&id(object)));
}
