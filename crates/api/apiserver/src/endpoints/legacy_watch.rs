//! Legacy `/watch/` paths, deprecated since 1.11 and equivalent to a list with `watch=true`.

use http::{Method, Uri};

/// Rewrites a legacy watch URI to its current form. Returns `None` for other requests.
pub(crate) fn rewrite_uri(method: &Method, uri: &Uri) -> Option<Uri> {
    if *method != Method::GET {
        return None;
    }
    let segments: Vec<&str> = uri.path().split('/').filter(|segment| !segment.is_empty()).collect();
    let watch_index = if segments.first() == Some(&"apis") { 3 } else { 2 };
    if !matches!(segments.first(), Some(&("api" | "apis"))) || segments.get(watch_index) != Some(&"watch") {
        return None;
    }
    let (collection, name) = match &segments[watch_index + 1..] {
        rest @ ([_] | ["namespaces", _, _]) => (rest, None),
        [rest @ .., name] if matches!(rest, [_] | ["namespaces", _, _]) => (rest, Some(*name)),
        _ => return None,
    };
    let name_selector = name.map(|name| format!("&fieldSelector=metadata.name%3D{name}")).unwrap_or_default();
    let query = uri.query().map(|query| format!("&{query}")).unwrap_or_default();
    let path = [&segments[..watch_index], collection].concat().join("/");
    format!("/{path}?watch=true{name_selector}{query}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn legacy_watch_paths_are_rewritten_to_watch_parameter() {
        let check = |path: &str, expect: Option<&str>| {
            let uri = rewrite_uri(&Method::GET, &path.parse().expect("a path"));
            assert_eq!(uri.map(|uri| uri.to_string()).as_deref(), expect, "{path}");
        };
        check("/api/v1/watch/pods", Some("/api/v1/pods?watch=true"));
        check(
            "/api/v1/watch/namespaces/a/pods/p?resourceVersion=5",
            Some("/api/v1/namespaces/a/pods?watch=true&fieldSelector=metadata.name%3Dp&resourceVersion=5"),
        );
        check(
            "/api/v1/watch/namespaces/a",
            Some("/api/v1/namespaces?watch=true&fieldSelector=metadata.name%3Da"),
        );
        check("/apis/apps/v1/watch/statefulsets", Some("/apis/apps/v1/statefulsets?watch=true"));
        check("/api/v1/namespaces/watch/pods", None);
        check("/api/v1/watch/namespaces/a/pods/p/log", None);
        check("/watch/pods", None);
        assert!(rewrite_uri(&Method::POST, &"/api/v1/watch/pods".parse().expect("a path")).is_none());
    }
}
