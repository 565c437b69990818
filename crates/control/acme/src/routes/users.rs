//! Reads the users of basic authentication.

use k8s_openapi::api::core::v1::Secret;
use registry::ingress::BasicAuth;

use crate::certificate::value;

/// Each request with a password costs Traefik one hash.
const MAX_BCRYPT_COST: u8 = 12;

/// The users in a Secret.
pub(super) struct Users {
    /// The lines `USER:HASH` that Traefik can check.
    pub(super) lines: Vec<String>,
    /// The description of the others, if there are any.
    pub(super) problem: Option<String>,
}

/// Returns the users, or the reason why none can log in.
pub(super) fn read(secret: Option<&Secret>, auth: &BasicAuth) -> Result<Users, String> {
    let name = &auth.secret;
    let secret = secret.ok_or_else(|| format!("secret/{name}, which has the users, does not exist"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let lines = if auth.is_map {
        Vec::from_iter(secret.data.iter().flatten().map(|(user, hash)| format!("{user}:{}", text(&hash.0))))
    } else {
        text(value(secret, "auth")).lines().map(str::to_owned).collect()
    };
    let users = Vec::from_iter(lines.iter().filter_map(|line| user(line.trim())));
    if users.is_empty() {
        let place = if auth.is_map { "" } else { " in its key \"auth\"" };
        return Err(format!("secret/{name} has no user with an MD5, SHA-1 or bcrypt hash{place}"));
    }
    let entries =
        lines.iter().map(|line| line.trim()).filter(|line| !line.is_empty() && !line.starts_with('#'));
    // Those who can read the Ingress may be unable to read the Secret, so this names no user.
    let dropped = entries.count() - users.len();
    let problem = (dropped > 0).then(|| {
        format!(
            "{dropped} of the users in secret/{name} cannot log in, because Traefik cannot check their hashes, such as \
             $5$ and $6$: hash their passwords with `htpasswd -B`, at a cost of at most {MAX_BCRYPT_COST}"
        )
    });
    Ok(Users { lines: users, problem })
}

/// Drops the comment that may follow the hash.
fn user(line: &str) -> Option<String> {
    let mut fields = line.split(':');
    let name = fields.next()?;
    let hash = fields.next()?;
    let is_supported = match Vec::from_iter(hash.split('$'))[..] {
        ["", "apr1" | "1", _, _] => true,
        ["", "2a" | "2b" | "2y", cost, _] => cost.parse().is_ok_and(|cost: u8| cost <= MAX_BCRYPT_COST),
        _ => hash.starts_with("{SHA}"),
    };
    let is_text = name.chars().chain(hash.chars()).all(|c| c.is_alphanumeric() || matches!(c, ' '..='~'));
    (is_supported && is_text && !name.is_empty() && !name.starts_with('#')).then(|| format!("{name}:{hash}"))
}
