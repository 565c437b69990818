use datadir::Instance;
use http::Method;
use kube::Client;
use serde_json::json;

use super::stored::Stored;
use super::*;
use crate::settings::{EffectiveSettings, RawSettings};
use crate::test_api::TestApi;

const FILE_FLAG: &str = AuthenticationConfig::FLAG;
const VALID: &str = "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n";

/// Starts the server `name` with flags like `pod-security=baseline`.
fn start(api: &TestApi, name: &str, flags: &str) -> Result<Publisher> {
    let instance = Instance::open(&api.dir.path().join(name))?;
    let mut raw = RawSettings::default();
    for (flag, value) in flags.split(' ').filter_map(|flag| flag.split_once('=')) {
        raw.set(flag, Some(value.to_owned()));
    }
    let forget = raw.0.remove("forget").unwrap_or_default();
    let effective = EffectiveSettings::resolve(&raw, &instance.dir, &forget)?;
    Publisher::check(&instance, &effective)?;
    effective.save(&instance)?;
    Ok(Publisher::new(&instance, &effective))
}

async fn stored(client: &Client, flag: &str) -> String {
    let setting = SETTINGS.iter().find(|setting| setting.flag == flag).unwrap();
    Stored::get(setting, client).await.unwrap().value().unwrap_or_default()
}

#[tokio::test]
async fn only_a_changed_flag_overrides_the_cluster() {
    let api = TestApi::start().await;
    for step @ (server, flags, expected, warning_count) in [
        ("a", "pod-security=baseline", "baseline", 0),
        ("b", "", "baseline", 0),
        ("b", "pod-security=restricted", "restricted", 0),
        ("a", "", "restricted", 1),
        ("a", "forget=pod-security pod-security=baseline", "baseline", 0),
        ("b", "forget=all", "baseline", 1),
        ("c", "forget=pod-security", "", 0),
        ("a", "", "baseline", 0),
        ("a", "forget=all", "", 0),
    ] {
        let warnings = start(&api, server, flags).unwrap().poll(&api.admin).await;
        assert_eq!(stored(&api.admin, POD_SECURITY).await, expected, "{step:?}");
        assert_eq!(warnings.len(), warning_count, "{step:?}: {warnings:?}");
    }
}

#[tokio::test]
async fn only_a_valid_and_stable_file_replaces_the_previous_one() {
    let api = TestApi::start().await;
    let path = api.dir.path().join("authn.yaml");
    let flag = format!("{FILE_FLAG}={}", path.display());
    let write = |text: &str| std::fs::write(&path, text).unwrap();
    for (text, error) in
        [("kind: Pod", "\"Pod\" is not supported"), (&"#".repeat(300_000), "larger than 256Ki")]
    {
        write(text);
        assert!(format!("{:#}", start(&api, "a", &flag).err().unwrap()).contains(error));
    }
    write(VALID);
    let mut publisher = start(&api, "a", &flag).unwrap();
    let changed = format!("{VALID}jwt: []");
    for step @ (text, expected, warning_count) in [
        (VALID, VALID, 0),
        ("jwt: [", VALID, 0),
        ("jwt: [", VALID, 1),
        ("jwt: [", VALID, 0),
        (&changed, VALID, 0),
        (&changed, &changed, 0),
    ] {
        write(text);
        assert_eq!(publisher.poll(&api.admin).await.len(), warning_count, "{step:?}");
        assert_eq!(stored(&api.admin, FILE_FLAG).await, expected, "{step:?}");
    }

    std::fs::remove_file(&path).unwrap();
    assert!(start(&api, "a", &format!("{flag}.other")).is_err());
    let warnings = start(&api, "a", &flag).unwrap().poll(&api.admin).await;
    assert!(warnings[0].ends_with("the cluster keeps its previous setting"), "{warnings:?}");
    assert_eq!(stored(&api.admin, FILE_FLAG).await, changed);

    // A restored server has the objects, but not the file.
    let [old, new] = ["a", "restored"].map(|name| Instance::open(&api.dir.path().join(name)).unwrap());
    crate::settings::import(&crate::settings::export(&old), &new).unwrap();
    assert_eq!(start(&api, "restored", "").unwrap().poll(&api.admin).await, [""; 0]);
    assert_eq!(stored(&api.admin, FILE_FLAG).await, changed);
    start(&api, "restored", &format!("forget={FILE_FLAG}")).unwrap().poll(&api.admin).await;
    assert_eq!(stored(&api.admin, FILE_FLAG).await, "");
}

#[tokio::test]
async fn new_level_warns_of_violating_pods() {
    let api = TestApi::start().await;
    let pod = json!({"metadata": {"name": "db"}, "spec": {"hostPID": true, "containers": [{"name": "c", "image": "i"}]}});
    for path in ["namespaces/default/pods", "namespaces/kube-system/pods"] {
        informers::send_json(&api.admin, Method::POST, &format!("/api/v1/{path}"), &pod).await.unwrap();
    }
    assert_eq!(
        start(&api, "a", "pod-security=baseline").unwrap().poll(&api.admin).await,
        [
            r#"existing pods in namespace "default" violate the new PodSecurity enforce level "baseline:latest""#,
            "db: host namespaces",
        ]
    );
}

#[tokio::test]
async fn saved_flag_of_an_earlier_release_does_not_change_the_links() {
    let api = TestApi::start().await;
    let node = json!({"metadata": {"name": "a", "annotations": {plan_core::overlay::TRANSPORT: "routes"}},
        "spec": {"podCIDR": "10.42.0.0/16"}});
    informers::send_json(&api.admin, Method::POST, "/api/v1/nodes", &node).await.unwrap();
    // The flag is saved, but not published.
    start(&api, "b", "links=wireguard").unwrap();
    for step @ (flags, expected, warning_count) in
        [("", "", 1), ("", "", 1), ("links=vxlan", "vxlan", 0), ("forget=links", "wireguard", 0)]
    {
        let warnings = start(&api, "b", flags).unwrap().poll(&api.admin).await;
        assert_eq!(
            (&*stored(&api.admin, "links").await, warnings.len()),
            (expected, warning_count),
            "{step:?}"
        );
    }
}

#[tokio::test]
async fn server_without_an_alert_delay_inherits_that_of_the_cluster() {
    let api = TestApi::start().await;
    start(&api, "a", "alert-delay=5m").unwrap().poll(&api.admin).await;
    for (own, seconds) in [(None, 300), (Some("7s"), 7)] {
        let mut raw = RawSettings::default();
        raw.set("alert-delay", own.map(str::to_owned));
        assert_eq!(
            effective_alert_delay(&raw.parse().unwrap(), &api.admin).await.unwrap().as_secs(),
            seconds
        );
    }
}

#[tokio::test]
async fn server_with_a_damaged_record_does_not_override_the_cluster() {
    let api = TestApi::start().await;
    for (server, flags) in [("a", "pod-security=privileged"), ("b", "pod-security=restricted")] {
        start(&api, server, flags).unwrap().poll(&api.admin).await;
    }
    std::fs::write(Instance::at(&api.dir.path().join("a")).published_settings(), "{").unwrap();
    let warnings = start(&api, "a", "").unwrap().poll(&api.admin).await;
    assert!(warnings[0].contains("published-settings.json is damaged"), "{warnings:?}");
    assert_eq!(stored(&api.admin, POD_SECURITY).await, "restricted");
}
