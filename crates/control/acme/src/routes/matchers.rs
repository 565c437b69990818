//! The rules and priorities of Traefik's routers.

use k8s_openapi::api::networking::v1::HTTPIngressPath;
use registry::ingress::{Options, path_pattern};

pub(super) const WELL_KNOWN: &str = "/.well-known/acme-challenge/";
/// The number of priorities of each [`Rank`].
const RANK_SIZE: usize = 100_000;
/// The number of priorities for paths of the same length. The weights below add up to less.
const LENGTH_STEP: usize = 8;
/// Of two equal paths, one that asks for an entry point beats one that only closes or redirects it.
pub(super) const OWN_ENTRY_POINT: usize = 4;
/// Otherwise the restricted one wins.
const RESTRICTED: usize = 2;
/// The router of a path for trusted proxies beats that for other clients.
pub(super) const FORWARDED: usize = 1;
/// The highest precedence within a rank.
pub(super) const MAX_PRECEDENCE: usize = RANK_SIZE - 1;

/// The precedence of a router. Within a rank, the longest path wins.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Rank {
    AnyHost = 1,
    /// Responds with 404, so that a host's requests do not reach another namespace's rules without a host.
    Fallback,
    /// A rule without a host, for the hosts of its own namespace.
    OwnHosts,
    Wildcard,
    Host,
    Challenge,
    /// The solver of another ACME client, such as cert-manager.
    OwnChallenge,
    /// Refuses the paths that a backend could resolve to another route's.
    Guard,
}

impl Rank {
    pub(super) fn priority(self, within: usize) -> usize {
        self as usize * RANK_SIZE + within
    }
}

/// The requests of one path of an Ingress.
pub(super) struct Matcher {
    pub(super) rank: Rank,
    /// The priority within the rank, to which [`OWN_ENTRY_POINT`] and [`FORWARDED`] can be added.
    pub(super) precedence: usize,
    pub(super) rule: String,
    /// A regular expression for the whole path, with the groups that `rewrite-target` refers to.
    pub(super) pattern: String,
}

impl Matcher {
    /// A default backend has no path.
    pub(super) fn new(host: &str, path: Option<&HTTPIngressPath>, options: &Options) -> Self {
        let written = path.and_then(|path| path.path.as_deref()).unwrap_or_default();
        let text = format!("/{}", written.strip_prefix('/').unwrap_or(written));
        let kind = path.map(|path| path.path_type.as_str());
        let trimmed = text.trim_end_matches('/');
        let mut pattern = "^.*$".to_owned();
        let literal = path_pattern::literal_in_any_encoding;
        // Each pair has the rule for the path, and an expression for all requests that decode to it.
        let (mut rule, decoded) = match kind {
            Some("Exact") => (format!("Path({})", quote(&text)), format!("^{}$", literal(&text))),
            Some(_) if options.is_pattern(written) && path_pattern::is_supported(written) => {
                // As in nginx, the pattern matches the start of the path in any case.
                pattern = format!("(?i)^(?:{written}).*$");
                let decoded = format!("(?i)^(?:{})", path_pattern::pattern_in_any_encoding(written));
                (format!("PathRegexp({})", quote(&format!("(?i)^(?:{written})"))), decoded)
            }
            // The Ingress responds with 403.
            Some(_) if options.is_pattern(written) => {
                let directory = path_pattern::directory(written);
                let rule = format!("PathRegexp({})", quote(&format!("(?i)^{directory}")));
                (rule, format!("(?i)^{}", literal(directory)))
            }
            Some("Prefix") if !trimmed.is_empty() => {
                let rule =
                    format!("(Path({}) || PathPrefix({}))", quote(trimmed), quote(&format!("{trimmed}/")));
                (rule, format!("^{}(?:$|/|%2F)", literal(trimmed)))
            }
            _ => (format!("PathPrefix({})", quote(&text)), format!("^{}", literal(&text))),
        };
        // Traefik routes `/admin%2Fx` as one segment, but many backends decode it to `/admin/x`.
        if options.is_restricted() && !trimmed.is_empty() {
            rule = format!("({rule} || PathRegexp({}))", quote(&decoded));
        }
        let mut terms = vec![rule];
        if !host.is_empty() {
            terms.push(host_matcher(host));
        }
        let rank = match host {
            "" => Rank::AnyHost,
            _ if host.starts_with('*') => Rank::Wildcard,
            _ if text.starts_with(WELL_KNOWN) => Rank::OwnChallenge,
            _ => Rank::Host,
        };
        let length = kind.map_or(0, |kind| 2 * trimmed.len() + 1 + usize::from(kind == "Exact"));
        let weight = if options.is_restricted() { RESTRICTED } else { 0 };
        let precedence = LENGTH_STEP * length.min(RANK_SIZE / LENGTH_STEP - 2) + weight;
        Self { rank, precedence, rule: terms.join(" && "), pattern }
    }
}

pub(super) fn host_matcher(host: &str) -> String {
    match host.strip_prefix('*') {
        Some(parent) => format!("HostRegexp(`^[^.]+{}[.]?$`)", parent.replace('.', "[.]")),
        None => format!("Host(`{host}`)"),
    }
}

/// Returns a Go string literal.
fn quote(text: &str) -> String {
    let escaped = text.bytes().map(|byte| match byte {
        _ if byte.is_ascii_alphanumeric() || b"/._-".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    format!("\"{}\"", String::from_iter(escaped))
}
