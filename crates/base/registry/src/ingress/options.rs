//! Translates the annotations of an Ingress. Each value is checked, because Traefik drops a route with an invalid
//! setting, and its requests would then reach a sibling.

use std::net::IpAddr;

use apimachinery::cidr::{self, IpNet};
use apimachinery::meta::ObjectExt;
use serde_json::Value;

use super::annotations::{Meaning, meaning};
use super::path_pattern;
use crate::value::{items, text};

/// The longest value that a message quotes.
const MAX_QUOTED: usize = 60;

/// What the annotations of an Ingress ask for.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// The restrictions that are not translated. If there is one, all paths respond with 403.
    pub denials: Vec<String>,
    /// The keys of the other annotations that have no effect.
    pub ignored: Vec<String>,
    /// A client must be in a range of each list.
    pub allow_lists: Vec<Vec<IpNet>>,
    /// The users of basic authentication.
    pub basic_auth: Option<BasicAuth>,
    /// Whether port 443 is closed.
    pub is_http_only: bool,
    /// Whether port 80 only redirects, because the Ingress names only the other entry point.
    pub is_https_only: bool,
    /// Whether HTTP redirects to HTTPS. By default, that depends on the host's certificate.
    pub https_redirect: Option<bool>,
    /// The scheme of the backends' URLs.
    pub backend_scheme: Option<&'static str>,
    /// The redirect of all paths.
    pub redirect: Option<Redirect>,
    /// The path to which `/` redirects, as the replacement of a regular expression.
    pub app_root: Option<String>,
    /// Whether paths that are not `Exact` are regular expressions, unless [`Options::is_pattern`] excepts them.
    pub has_path_patterns: bool,
    /// Whether an annotation asks for that, and it does not just follow from a rewrite.
    uses_regex: bool,
    /// The path for the backend, as the replacement of a regular expression.
    pub rewrite_target: Option<String>,
    /// Whether the Ingress should get only a part of another one's requests, under that one's restrictions.
    pub is_canary: bool,
}

/// The source of the users of basic authentication.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BasicAuth {
    /// A Secret in the Ingress's namespace.
    pub secret: String,
    /// Whether the Secret has a key for each user, and not an htpasswd file in the key `auth`.
    pub is_map: bool,
    /// The text of the prompt.
    pub realm: String,
}

/// A redirect to another URL.
#[derive(Clone, Debug, PartialEq)]
pub struct Redirect {
    /// The URL, as the replacement of a regular expression whose first group is the request's path and query.
    pub target: String,
    /// Whether clients may cache it.
    pub is_permanent: bool,
}

/// The reason why a value is not translated.
enum Untranslated {
    /// It restricts access. The text follows the annotation's key.
    Restriction(String),
    Other,
}

impl Options {
    /// Reads the annotations of an Ingress.
    pub fn of(ingress: &Value) -> Self {
        let mut options = Self::default();
        let mut auth = BasicAuth::default();
        let mut auth_key = None;
        for (key, value) in ingress.meta_map("annotations").into_iter().flatten() {
            let value = text(value).trim();
            let Some(meaning) = meaning(key, value) else { continue };
            if matches!(meaning, Meaning::AuthType | Meaning::AuthSecret) {
                auth_key = Some(key);
            }
            match options.read(meaning, value, &mut auth, ingress.namespace()) {
                Ok(()) => {}
                Err(Untranslated::Restriction(reason)) => options.denials.push(format!("{key} {reason}")),
                Err(Untranslated::Other) => options.ignored.push(key.clone()),
            }
        }
        match auth_key {
            Some(key) if auth.secret.is_empty() && options.denials.is_empty() => {
                options.denials.push(format!("{key} needs the annotation auth-secret"));
            }
            Some(_) => options.basic_auth = Some(auth),
            None => {}
        }
        if options.has_path_patterns {
            options.check_paths(ingress);
        }
        options
    }

    fn read(
        &mut self,
        meaning: Meaning,
        value: &str,
        auth: &mut BasicAuth,
        ns: &str,
    ) -> Result<(), Untranslated> {
        let flag = || value.to_ascii_lowercase().parse::<bool>().map_err(|_| Untranslated::Other);
        match meaning {
            Meaning::AllowList if value.is_empty() => {}
            Meaning::AllowList => self.allow_lists.push(ranges(value).map_err(|range| {
                Untranslated::Restriction(format!("has {}, which is not an IP range", quoted(range)))
            })?),
            Meaning::AuthType if value == "basic" => {}
            Meaning::AuthType => return Err(unsupported(value, "use \"basic\"")),
            Meaning::AuthSecret => match value.split_once('/').unwrap_or((ns, value)) {
                (own, name) if own == ns => name.clone_into(&mut auth.secret),
                _ => return Err(unsupported(value, "use a Secret of this namespace")),
            },
            Meaning::AuthSecretType => auth.is_map = value == "auth-map",
            Meaning::AuthRealm => {
                auth.realm =
                    value.chars().filter(|c| matches!(c, ' '..='~') && !"\"\\".contains(*c)).collect();
            }
            Meaning::EntryPoints => self.read_entry_points(value)?,
            Meaning::BackendProtocol => {
                self.backend_scheme = Some(match value.to_ascii_uppercase().as_str() {
                    "HTTP" | "AUTO_HTTP" | "H1" => "http",
                    "HTTPS" | "GRPCS" | "H1-SSL" | "H2-SSL" => "https",
                    "GRPC" | "H2" => "h2c",
                    _ => return Err(Untranslated::Other),
                });
            }
            Meaning::BackendTls => self.backend_scheme = flag()?.then_some("https").or(self.backend_scheme),
            Meaning::HttpsRedirect => {
                self.https_redirect = self.https_redirect.or((!flag()?).then_some(false));
            }
            Meaning::ForcedHttpsRedirect => {
                self.https_redirect = flag()?.then_some(true).or(self.https_redirect);
            }
            Meaning::AllowHttp => self.https_redirect = (!flag()?).then_some(true).or(self.https_redirect),
            Meaning::PermanentRedirect | Meaning::TemporaryRedirect => {
                let target = redirect_target(value).ok_or(Untranslated::Other)?;
                self.redirect =
                    Some(Redirect { target, is_permanent: meaning == Meaning::PermanentRedirect });
            }
            Meaning::AppRoot if value.starts_with('/') && is_url_text(value) => {
                self.app_root = Some(value.into());
            }
            Meaning::UseRegex => {
                self.uses_regex = flag()?;
                self.has_path_patterns |= self.uses_regex;
            }
            Meaning::RewriteTarget => {
                self.has_path_patterns = true;
                self.rewrite_target = Some(rewrite_target(value).ok_or(Untranslated::Other)?);
            }
            Meaning::Canary => self.is_canary = flag()?,
            Meaning::Restriction => {
                return Err(Untranslated::Restriction(
                    "may restrict access, and stead cannot apply it".into(),
                ));
            }
            Meaning::Default => {}
            Meaning::AppRoot | Meaning::Unknown => return Err(Untranslated::Other),
        }
        Ok(())
    }

    /// An entry point with another name may listen on a private address.
    fn read_entry_points(&mut self, value: &str) -> Result<(), Untranslated> {
        let has = |names: [&str; 2]| value.split(',').any(|name| names.contains(&name.trim()));
        match (has(["web", "http"]), has(["websecure", "https"])) {
            (true, true) => {}
            (true, false) => {
                self.is_http_only = true;
                self.https_redirect = Some(false);
            }
            (false, true) => {
                self.is_https_only = true;
                self.https_redirect = Some(true);
            }
            (false, false) if value.is_empty() => {}
            (false, false) => {
                return Err(unsupported(value, "the entry points are \"web\" and \"websecure\""));
            }
        }
        Ok(())
    }

    /// A pattern such as `/(?!admin)` restricts access too.
    fn check_paths(&mut self, ingress: &Value) {
        let paths = items(&ingress["spec"]["rules"]).iter().flat_map(|rule| items(&rule["http"]["paths"]));
        let mut patterns = paths.filter(|path| path["pathType"] != "Exact").map(|path| text(&path["path"]));
        if let Some(path) = patterns.find(|path| !path_pattern::is_supported(path)) {
            self.denials
                .push(format!("the path {} is not a regular expression that stead supports", quoted(path)));
        }
    }

    /// Returns the rewrite of a path. Like ingress-nginx, it skips a target that equals the path, which would otherwise
    /// send every request below that path to the same address.
    pub fn rewrite_of(&self, path: &str) -> Option<&str> {
        self.rewrite_target.as_deref().filter(|target| *target != path)
    }

    /// Returns whether a path that is not `Exact` is a regular expression.
    pub fn is_pattern(&self, path: &str) -> bool {
        self.has_path_patterns && (self.uses_regex || self.rewrite_target.as_deref() != Some(path))
    }

    /// Returns whether both admit the same clients.
    pub fn has_same_restriction(&self, other: &Self) -> bool {
        let users = |options: &Self| options.basic_auth.as_ref().map(|auth| auth.secret.clone());
        self.denials.is_empty() == other.denials.is_empty()
            && self.allow_lists == other.allow_lists
            && users(self) == users(other)
    }

    /// Returns whether some clients do not reach the backends.
    pub fn is_restricted(&self) -> bool {
        !self.denials.is_empty() || !self.allow_lists.is_empty() || self.basic_auth.is_some()
    }

    /// Returns the warnings for a write.
    pub fn warnings(&self) -> Vec<String> {
        let denials = self.denials.iter().map(|reason| denial_message(reason));
        denials
            .chain(self.is_canary.then(|| CANARY_MESSAGE.to_owned()))
            .chain(self.ignored_message())
            .collect()
    }

    /// Names the annotations that have no effect.
    pub fn ignored_message(&self) -> Option<String> {
        (!self.ignored.is_empty())
            .then(|| format!("these annotations have no effect: {}", self.ignored.join(", ")))
    }
}

/// The reason why an Ingress with [`Options::is_canary`] is not served.
pub const CANARY_MESSAGE: &str = "a canary gets no requests, because stead does not split traffic";

/// Describes the effect of an entry of [`Options::denials`].
pub fn denial_message(reason: &str) -> String {
    format!("all paths of the Ingress respond with 403: {reason}")
}

/// Parses a list of addresses and ranges.
///
/// # Errors
///
/// Returns the first entry that is neither, or the whole text if it has no entry.
pub fn ranges(list: &str) -> Result<Vec<IpNet>, &str> {
    let entries = list.split([',', ' ', '\n']).filter(|entry| !entry.is_empty());
    let parse = |entry: &str| {
        cidr::parse_strict(entry).or_else(|| Some(entry.parse::<IpAddr>().ok()?.to_canonical().into()))
    };
    let all = entries.map(|entry| parse(entry).ok_or(entry)).collect::<Result<Vec<_>, _>>()?;
    if all.is_empty() { Err(list) } else { Ok(all) }
}

fn unsupported(value: &str, advice: &str) -> Untranslated {
    Untranslated::Restriction(format!("is {}, which stead cannot apply; {advice}", quoted(value)))
}

fn quoted(value: &str) -> String {
    format!("{:?}", String::from_iter(value.chars().take(MAX_QUOTED)))
}

/// Returns whether a URL can contain the text, and it has no variable.
fn is_url_text(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~:/?#@!&'()*+,;=%".contains(&byte))
}

fn redirect_target(url: &str) -> Option<String> {
    let is_absolute = url.starts_with("https://") || url.starts_with("http://");
    (is_absolute && url.split("$request_uri").all(is_url_text)).then(|| url.replace("$request_uri", "${1}"))
}

/// Translates nginx's references to groups, which have one digit. Its other variables have no equivalent.
fn rewrite_target(target: &str) -> Option<String> {
    let mut parts = target.split('$');
    let mut translated = parts.next()?.to_owned();
    for part in parts {
        let (group, rest) = part.split_at_checked(1).filter(|(group, _)| group.parse::<u8>().is_ok())?;
        translated.extend(["${", group, "}", rest]);
    }
    let is_path = target.starts_with(['/', '$']) && !target.contains(['?', '#']);
    (is_path && target.split('$').all(is_url_text)).then_some(translated)
}
