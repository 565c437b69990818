//! Selects image pull credentials from the pod's `imagePullSecrets` (`pkg/credentialprovider`). Performs no I/O.

use images::{Auth, PullSecret, Reference};
use k8s_openapi::api::core::v1::{Pod, Secret};
use serde_json::{Map, Value};

/// Returns the names of the pod's image pull Secrets.
pub(crate) fn names(pod: &Pod) -> impl Iterator<Item = &str> {
    let secrets = pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    secrets.map(|secret| secret.name.as_str()).filter(|name| !name.is_empty())
}

/// Returns the credentials for an image in the order to try them, each with its Secret.
pub(crate) fn for_image(secrets: &[&Secret], image: &Reference) -> Vec<PullSecret> {
    let by_secret: Vec<_> = secrets.iter().map(|secret| (secret, credentials([*secret], image))).collect();
    let with_source = |auth| {
        let (secret, _) = by_secret.iter().find(|(_, auths)| auths.contains(&auth))?;
        Some(PullSecret { uid: secret.metadata.uid.clone()?, auth })
    };
    credentials(secrets.iter().copied(), image).into_iter().filter_map(with_source).collect()
}

/// Returns the credentials in these Secrets that match an image, most specific first.
fn credentials<'s>(secrets: impl IntoIterator<Item = &'s Secret>, image: &Reference) -> Vec<Auth> {
    images::credentials(secrets.into_iter().map(entries), image)
}

/// Returns the entries of a `dockerconfigjson` or `dockercfg` Secret, by registry.
fn entries(secret: &Secret) -> Map<String, Value> {
    let data =
        |key: &str| -> Option<Value> { serde_json::from_slice(&secret.data.as_ref()?.get(key)?.0).ok() };
    let registries = match secret.type_.as_deref() {
        Some("kubernetes.io/dockerconfigjson") => {
            data(".dockerconfigjson").and_then(|mut file| file.get_mut("auths").map(Value::take))
        }
        Some("kubernetes.io/dockercfg") => data(".dockercfg"),
        _ => None,
    };
    match registries {
        Some(Value::Object(registries)) => registries,
        _ => Map::new(),
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD as BASE64;
    use serde_json::json;

    use super::*;

    #[test]
    fn both_types_of_secrets_are_read_and_others_are_not() {
        let image = Reference::parse("r.test/x").unwrap();
        let expected = Auth::Basic { username: "me".to_owned(), password: "p:q".to_owned() };
        let auths = json!({"r.test": {"auth": BASE64.encode("me:p:q")}});
        let secret = |kind: &str, key: &str, file: &Value| -> Secret {
            let file = BASE64.encode(file.to_string());
            serde_json::from_value(json!({"type": kind, "data": {key: file}})).unwrap()
        };
        let newer =
            secret("kubernetes.io/dockerconfigjson", ".dockerconfigjson", &json!({"auths": auths.clone()}));
        assert_eq!(credentials([&newer], &image), std::slice::from_ref(&expected));
        let older = secret("kubernetes.io/dockercfg", ".dockercfg", &auths);
        assert_eq!(credentials([&older], &image), [expected]);
        let opaque = Secret { type_: Some("Opaque".to_owned()), ..older };
        assert_eq!(credentials([&opaque], &image), []);
    }
}
