//! Finds the names of Services in the text of a configuration.
//!
//! A name such as `postgres` is also a scheme, a user and a database, so it counts only where a host is expected.

/// The parts of the names of settings whose value is a host.
const HOST_KEYS: [&str; 9] =
    ["addr", "broker", "dsn", "endpoint", "host", "server", "upstream", "uri", "url"];
/// The characters between the name of a setting and its value, in the common formats.
const SEPARATORS: [char; 9] = ['=', ':', ' ', '\t', '"', '\'', '[', '(', ','];
/// The number of characters that are searched for the end of a URL's user and password.
const MAX_USER_INFO_LEN: usize = 256;

fn is_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || matches!(character, '-' | '.' | '_')
}

/// Returns the names of the Services of `namespace` that `text` may refer to.
pub fn service_names<'t>(text: &'t str, namespace: &str) -> Vec<&'t str> {
    let mut names = Vec::new();
    let mut position = 0;
    while let Some(offset) = text[position..].find(is_word) {
        let (before, rest) = text.split_at(position + offset);
        let (word, after) = rest.split_at(rest.find(|character| !is_word(character)).unwrap_or(rest.len()));
        position = before.len() + word.len();
        if is_host(before, word, after) {
            names.extend(service_of(word, namespace));
        }
    }
    names
}

fn is_host(before: &str, word: &str, after: &str) -> bool {
    let begins_authority = before.ends_with("//");
    if after.starts_with("://") || (begins_authority && is_user_info(after)) {
        return false;
    }
    let has_port = after.strip_prefix(':').is_some_and(|port| port.starts_with(|c: char| c.is_ascii_digit()));
    // A final dot alone usually ends a sentence, in a comment of a script.
    let is_qualified = word.trim_end_matches('.').contains('.');
    has_port || begins_authority || before.ends_with('@') || is_qualified || follows_host_key(before)
}

fn is_user_info(after: &str) -> bool {
    let mut authority = after.chars().take(MAX_USER_INFO_LEN).take_while(|c| *c != '/' && !c.is_whitespace());
    authority.any(|character| character == '@')
}

fn follows_host_key(before: &str) -> bool {
    let key = before.trim_end_matches(SEPARATORS).rsplit(|character| !is_word(character)).next();
    let key = key.unwrap_or_default().to_ascii_lowercase();
    ["-h", "database", "db"].contains(&key.as_str()) || HOST_KEYS.iter().any(|part| key.contains(part))
}

/// Returns the Service in `db`, `db.NAMESPACE.svc` or `db-0.db`.
fn service_of<'t>(host: &'t str, namespace: &str) -> Option<&'t str> {
    let labels: Vec<&str> = host.trim_end_matches('.').splitn(4, '.').collect();
    let is_pod =
        |label: &str| label.rsplit_once('-').is_some_and(|(_, ordinal)| ordinal.parse::<u32>().is_ok());
    match labels[..] {
        [service] => Some(service),
        [service, next, ..] if next == namespace && labels.get(2) != Some(&namespace) => Some(service),
        [pod, service] if is_pod(pod) => Some(service),
        [pod, service, next, ..] if is_pod(pod) && next == namespace => Some(service),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_counts_only_where_a_host_is_expected() {
        for (text, is_named) in [
            ("DB_HOST=db", true),
            ("database:\n  hostname: 'db'", true),
            (r#"{"servers": ["db"]}"#, true),
            ("psql -h db -U app", true),
            ("DSN=user=app host=db", true),
            ("X=postgres://app:secret@db/app", true),
            ("X=redis://db", true),
            ("X=db:5432", true),
            ("X=db.shop", true),
            ("X=db.shop.svc.cluster.local.", true),
            ("X=db-0.db", true),
            ("X=db-0.db.shop.svc:5432", true),
            ("X=db.other.svc:5432", false),
            ("X=db.example.com:5432", false),
            ("HOST=my-db", false),
            ("USER=db", false),
            ("# A bucket outlives its db. A new one hides it.", false),
            ("URL=db://other/db", false),
            ("URL=postgres://db:1234@other/x", false),
            ("é db é", false),
        ] {
            assert_eq!(service_names(text, "shop").contains(&"db"), is_named, "{text}");
        }
    }
}
