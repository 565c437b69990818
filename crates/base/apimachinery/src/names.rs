//! Name validation, with upstream's messages (`k8s.io/apimachinery/pkg/util/validation`, `pkg/api/validation/path`,
//! `k8s.io/apiserver/pkg/storage/names`).

/// The longest DNS label, in bytes (RFC 1123).
pub const DNS1123_LABEL_MAX_LENGTH: usize = 63;
/// The longest DNS subdomain, in bytes (RFC 1123).
pub const DNS1123_SUBDOMAIN_MAX_LENGTH: usize = 253;
/// The longest label value, in bytes.
pub const LABEL_VALUE_MAX_LENGTH: usize = 63;
/// The longest name of a port, in bytes (RFC 6335).
pub const PORT_NAME_MAX_LENGTH: usize = 15;

/// The maximum length of a generated name including its suffix, in bytes.
const MAX_GENERATED_NAME_LENGTH: usize = 63;

const QUALIFIED_NAME: RegexRule = RegexRule {
    description: "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an \
            alphanumeric character",
    regex: "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]",
    examples: &["MyName", "my.name", "123-abc"],
};
const LABEL_VALUE: RegexRule = RegexRule {
    description: "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and \
            must start and end with an alphanumeric character",
    regex: "(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?",
    examples: &["MyValue", "my_value", "12345"],
};
const DNS1123_LABEL: RegexRule = RegexRule {
    description: "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must \
            start and end with an alphanumeric character",
    regex: "[a-z0-9]([-a-z0-9]*[a-z0-9])?",
    examples: &["my-name", "123-abc"],
};
const DNS1123_SUBDOMAIN: RegexRule = RegexRule {
    description: "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', \
            and must start and end with an alphanumeric character",
    regex: r"[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*",
    examples: &["example.com"],
};
const DNS1035_LABEL: RegexRule = RegexRule {
    description: "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an \
            alphabetic character, and end with an alphanumeric character",
    regex: "[a-z]([-a-z0-9]*[a-z0-9])?",
    examples: &["my-name", "abc-123"],
};
const ENV_VAR_NAME: RegexRule = RegexRule {
    description: "a valid environment variable name must consist of alphabetic characters, digits, '_', '-', or \
            '.', and must not start with a digit",
    regex: "[-._a-zA-Z][-._a-zA-Z0-9]*",
    examples: &["my.env-name", "MY_ENV.NAME", "MyEnvName1"],
};
const CONFIG_MAP_KEY: RegexRule = RegexRule {
    description: "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
    regex: "[-._a-zA-Z0-9]+",
    examples: &["key.name", "KEY_NAME", "key-name"],
};

/// The parts of the error message for a rule that upstream defines as a regular expression.
struct RegexRule {
    description: &'static str,
    regex: &'static str,
    examples: &'static [&'static str],
}

impl RegexRule {
    fn error_message(&self) -> String {
        let examples: Vec<String> = self.examples.iter().map(|e| format!("'{e}', ")).collect();
        format!(
            "{} (e.g. {}regex used for validation is '{}')",
            self.description,
            examples.join(" or "),
            self.regex
        )
    }
}

/// Validates a DNS label, as used for namespaces, containers, volumes and the pods of a Service.
pub fn dns1123_label(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    violations.check_length(value, DNS1123_LABEL_MAX_LENGTH, "characters");
    if !is_dns1123_label(value) {
        // A valid subdomain that is not a valid label must contain dots.
        violations.add(if is_dns1123_subdomain(value) {
            "must not contain dots".to_owned()
        } else {
            DNS1123_LABEL.error_message()
        });
    }
    violations.into_result()
}

/// Validates a DNS subdomain, as used for most object names.
pub fn dns1123_subdomain(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    violations.check_length(value, DNS1123_SUBDOMAIN_MAX_LENGTH, "characters");
    if !is_dns1123_subdomain(value) {
        violations.add(DNS1123_SUBDOMAIN.error_message());
    }
    violations.into_result()
}

/// Validates a DNS label that starts with a letter (RFC 1035), as used for Service names.
pub fn dns1035_label(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    violations.check_length(value, DNS1123_LABEL_MAX_LENGTH, "characters");
    if !(is_dns1123_label(value) && value.starts_with(|c: char| c.is_ascii_lowercase())) {
        violations.add(DNS1035_LABEL.error_message());
    }
    violations.into_result()
}

/// Validates a name with an optional DNS subdomain prefix and `/`, as used for label and annotation keys, finalizers
/// and resources.
pub fn qualified_name(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    let mut parts = value.split('/');
    let name = match (parts.next(), parts.next(), parts.next()) {
        (Some(name), None, _) => name,
        (Some(prefix), Some(name), None) => {
            if prefix.is_empty() {
                violations.add("prefix part must be non-empty");
            } else if let Err(reason) = dns1123_subdomain(prefix) {
                violations.add(format!("prefix part {reason}"));
            }
            name
        }
        _ => {
            return Err(format!(
                "a qualified name {} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')",
                QUALIFIED_NAME.error_message()
            ));
        }
    };
    if name.is_empty() {
        violations.add("name part must be non-empty");
    } else if name.len() > DNS1123_LABEL_MAX_LENGTH {
        violations.add(format!("name part must be no more than {DNS1123_LABEL_MAX_LENGTH} bytes"));
    }
    if !is_qualified(name) {
        violations.add(format!("name part {}", QUALIFIED_NAME.error_message()));
    }
    violations.into_result()
}

/// Validates a label value, which may be empty.
pub fn label_value(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    violations.check_length(value, LABEL_VALUE_MAX_LENGTH, "bytes");
    if !(value.is_empty() || is_qualified(value)) {
        violations.add(LABEL_VALUE.error_message());
    }
    violations.into_result()
}

/// Validates a container or Service port name (IANA service names, RFC 6335).
pub fn port_name(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    violations.check_length(value, PORT_NAME_MAX_LENGTH, "characters");
    if value.is_empty() || !value.bytes().all(is_lower_alphanumeric_or_dash) {
        violations.add("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)");
    }
    if !value.bytes().any(|b| b.is_ascii_lowercase()) {
        violations.add("must contain at least one letter (a-z)");
    }
    if value.contains("--") {
        violations.add("must not contain consecutive hyphens");
    }
    if value.starts_with('-') || value.ends_with('-') {
        violations.add("must not begin or end with a hyphen");
    }
    violations.into_result()
}

/// Validates a port number: 1 to 65535.
pub fn port_number(value: i64) -> Result<(), String> {
    if (1..=65535).contains(&value) {
        Ok(())
    } else {
        Err("must be between 1 and 65535, inclusive".to_owned())
    }
}

/// Validates an environment variable name: any printable ASCII except `=` (upstream's `IsRelaxedEnvVarName`, the rule
/// since 1.34).
pub fn env_var_name(value: &str) -> Result<(), String> {
    if value.is_empty() {
        return Err("environment variable name must be non-empty".to_owned());
    }
    if value.chars().all(|c| (' '..='~').contains(&c) && c != '=') {
        return Ok(());
    }
    Err("a valid environment variable name must consist only of printable ASCII characters other than '='"
        .to_owned())
}

/// Validates a conventional environment variable name (upstream's `IsEnvVarName`), for `envFrom` keys and
/// `envFrom[].prefix`.
pub fn strict_env_var_name(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    let has_valid_start = value.starts_with(|c: char| !c.is_ascii_digit());
    if !(has_valid_start && value.bytes().all(is_key_byte)) {
        violations.add(ENV_VAR_NAME.error_message());
    }
    violations.check_path_traversal(value);
    violations.into_result()
}

/// Validates a ConfigMap or Secret key, which becomes a file name.
pub fn config_map_key(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    violations.check_length(value, DNS1123_SUBDOMAIN_MAX_LENGTH, "characters");
    if value.is_empty() || !value.bytes().all(is_key_byte) {
        violations.add(CONFIG_MAP_KEY.error_message());
    }
    violations.check_path_traversal(value);
    violations.into_result()
}

/// Validates a name for use as a URL path segment, the minimum rule for every object name.
pub fn path_segment_name(value: &str) -> Result<(), String> {
    let mut violations = Violations::default();
    if value == "." || value == ".." {
        return Err(format!("may not be '{value}'"));
    }
    for part in ["/", "%"] {
        if value.contains(part) {
            violations.add(format!("may not contain '{part}'"));
        }
    }
    violations.into_result()
}

/// Joins `metadata.generateName` and a five-character random suffix. A long `base` is truncated so that the result fits
/// a DNS label (`k8s.io/apiserver/pkg/storage/names.SimpleNameGenerator`).
pub fn generate_name(base: &str, suffix: &str) -> String {
    let max_base_len = MAX_GENERATED_NAME_LENGTH.saturating_sub(suffix.len());
    let mut end = base.len().min(max_base_len);
    while !base.is_char_boundary(end) {
        end -= 1;
    }
    format!("{}{suffix}", &base[..end])
}

/// The alphabet of random suffixes: no vowels and nothing that looks like another character, so that no
/// words arise (`k8s.io/apimachinery/pkg/util/rand`).
pub const SUFFIX_ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

/// The validation errors for one name, in upstream's order.
#[derive(Default)]
struct Violations(Vec<String>);

impl Violations {
    fn add(&mut self, violation: impl Into<String>) {
        self.0.push(violation.into());
    }

    fn check_length(&mut self, value: &str, max: usize, unit: &str) {
        if value.len() > max {
            self.add(format!("must be no more than {max} {unit}"));
        }
    }

    /// Rejects file names that could escape their directory.
    fn check_path_traversal(&mut self, value: &str) {
        if value == "." || value == ".." {
            self.add(format!("must not be '{value}'"));
        } else if value.starts_with("..") {
            self.add("must not start with '..'");
        }
    }

    fn into_result(self) -> Result<(), String> {
        if self.0.is_empty() { Ok(()) } else { Err(self.0.join("; ")) }
    }
}

fn is_lower_alphanumeric(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit()
}

fn is_lower_alphanumeric_or_dash(byte: u8) -> bool {
    is_lower_alphanumeric(byte) || byte == b'-'
}

fn is_key_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.')
}

fn is_dns1123_label(value: &str) -> bool {
    let bytes = value.as_bytes();
    matches!((bytes.first(), bytes.last()), (Some(&first), Some(&last))
        if is_lower_alphanumeric(first) && is_lower_alphanumeric(last))
        && bytes.iter().copied().all(is_lower_alphanumeric_or_dash)
}

fn is_dns1123_subdomain(value: &str) -> bool {
    value.split('.').all(is_dns1123_label)
}

fn is_qualified(value: &str) -> bool {
    let bytes = value.as_bytes();
    matches!((bytes.first(), bytes.last()), (Some(first), Some(last))
        if first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric())
        && bytes.iter().copied().all(is_key_byte)
}

/// Parses an entry of a Restore's `spec.only`, such as `sts/db`, into a kind and a name.
pub fn parse_selection(entry: &str) -> Option<(&'static str, &str)> {
    let (kind, name) = entry.split_once('/').filter(|(_, name)| !name.is_empty())?;
    let kind = match kind.to_lowercase().trim_end_matches(".apps") {
        "sts" | "statefulset" | "statefulsets" => "StatefulSet",
        "deploy" | "deployment" | "deployments" => "Deployment",
        "pvc" | "persistentvolumeclaim" | "persistentvolumeclaims" => "PersistentVolumeClaim",
        _ => return None,
    };
    Some((kind, name))
}

/// Returns the name of the copy of a generated database's Secret, which stays with its PVCs.
pub fn kept_name(secret: &str) -> String {
    format!("{secret}-kept")
}

/// Returns the name of the copy in `kube-system` that a generated database's Secret gets once a password has changed.
pub fn changed_logins_name(namespace: &str, secret: &str) -> String {
    format!("changed-logins.{namespace}.{secret}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(rule: fn(&str) -> Result<(), String>, good: &[&str], bad: &[(&str, &str)]) {
        for name in good {
            assert_eq!(rule(name), Ok(()), "{name:?}");
        }
        for (name, reason) in bad {
            let message = rule(name).expect_err(name);
            assert!(message.contains(reason), "{name:?}: {message}");
        }
    }

    #[test]
    fn dns_names_follow_the_rfcs() {
        let long = "a".repeat(64);
        let longest = "a".repeat(63);
        check(
            dns1123_label,
            &["a", "0", "db-0", &longest],
            &[
                ("", "a lowercase RFC 1123 label must consist"),
                ("a.b", "must not contain dots"),
                ("Db", "lower case alphanumeric"),
                (
                    "-a",
                    "(e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')",
                ),
                (&long, "must be no more than 63 characters"),
            ],
        );
        check(
            dns1123_subdomain,
            &["a", "a.b", "db-0.database"],
            &[
                ("a..b", "a lowercase RFC 1123 subdomain"),
                (".a", "RFC 1123"),
                (&format!("a{}", ".a".repeat(127)), "must be no more than 253 characters"),
            ],
        );
        check(
            dns1035_label,
            &["a", "db-0"],
            &[("0-db", "DNS-1035 label"), ("", "DNS-1035"), ("a-", "end with")],
        );
    }

    #[test]
    fn keys_and_values_of_labels() {
        check(
            qualified_name,
            &["app", "a.b_c-D", "app.kubernetes.io/name"],
            &[
                ("", "name part must be non-empty; name part must consist of alphanumeric"),
                ("/a", "prefix part must be non-empty"),
                ("a/", "name part must be non-empty"),
                ("A_b/c", "prefix part a lowercase RFC 1123 subdomain"),
                ("a/b/c", "with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"),
                (&"a".repeat(64), "name part must be no more than 63 bytes"),
            ],
        );
        check(
            label_value,
            &["", "v1.2_3-4"],
            &[("-a", "a valid label must be an empty string or"), (&"a".repeat(64), "no more than 63 bytes")],
        );
    }

    #[test]
    fn names_of_ports_variables_and_keys() {
        check(
            port_name,
            &["http", "a1", "my-port"],
            &[
                ("", "must contain only alpha-numeric"),
                ("80", "must contain at least one letter"),
                ("a--b", "must not contain consecutive hyphens"),
                ("-a", "must not begin or end with a hyphen"),
                ("much-too-long-name", "must be no more than 15 characters"),
            ],
        );
        check(
            env_var_name,
            &["PATH", "my.env", "1", "a b"],
            &[("", "must be non-empty"), ("A=B", "other than '='")],
        );
        check(
            strict_env_var_name,
            &["PATH", "a.b-c"],
            &[("1A", "must not start with a digit"), ("..", "must not be")],
        );
        check(
            config_map_key,
            &["a.b", ".pgpass", "1"],
            &[
                ("", "a valid config key"),
                ("a/b", "config key"),
                ("..a", "must not start with '..'"),
                (".", "must not be '.'"),
            ],
        );
        check(
            path_segment_name,
            &["system:node", "A B"],
            &[(".", "may not be '.'"), ("a/b", "'/'"), ("a%b", "'%'")],
        );
    }

    #[test]
    fn generated_names_stay_within_a_label() {
        assert_eq!(generate_name("web-", "x4z2b"), "web-x4z2b");
        assert_eq!(generate_name(&"a".repeat(80), "x4z2b"), format!("{}x4z2b", "a".repeat(58)));
        assert_eq!(generate_name("", "x4z2b"), "x4z2b");
    }
}
