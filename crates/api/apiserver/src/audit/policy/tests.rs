use http::Method;

use super::*;
use crate::endpoints::request_info::RequestInfo;
use crate::settings::SettingsFile;

fn parse(rules: &str) -> Result<Policy, String> {
    Policy::parse(&format!(
        "{{apiVersion: audit.k8s.io/v1, kind: Policy, metadata: {{name: a}}, rules: [{rules}]}}"
    ))
}

#[test]
fn rules_match_users_verbs_resources_and_paths() {
    let requests = [
        ("pod", "/api/v1/namespaces/a/pods/p"),
        ("log", "/api/v1/namespaces/b/pods/q/log"),
        ("sets", "/apis/apps/v1/statefulsets"),
        ("ping", "/healthz/ping"),
    ];
    for (rule, expected) in [
        ("users: null", "pod log sets ping"),
        ("users: [ann], userGroups: [dev, ops]", "pod log sets ping"),
        ("users: [bob]", ""),
        ("users: [ann], userGroups: [ops]", ""),
        ("verbs: [list]", "sets"),
        ("namespaces: [a, '']", "pod sets"),
        ("resources: [{group: apps}]", "sets"),
        ("resources: [{group: '*'}]", "pod log sets"),
        ("resources: [{resources: [pods]}]", "pod"),
        ("resources: [{resources: [pods/log]}]", "log"),
        ("resources: [{resources: ['*/log']}]", "log"),
        ("resources: [{resources: ['pods/*']}]", "pod log"),
        ("resources: [{resources: ['*'], resourceNames: [q]}]", "log"),
        ("nonResourceURLs: [/healthz]", ""),
        ("nonResourceURLs: ['/healthz*']", "ping"),
        ("nonResourceURLs: ['*']", "ping"),
    ] {
        let policy = parse(&format!("{{level: None, {rule}}}, {{level: Metadata}}")).unwrap();
        let user = UserInfo::new("ann", &["dev"]);
        let matched = requests.iter().filter(|(_, path)| {
            policy.evaluate(Some(&user), &RequestInfo::new(&Method::GET, path, "").attributes()).is_none()
        });
        assert_eq!(matched.map(|(name, _)| *name).collect::<Vec<_>>().join(" "), expected, "{rule}");
    }
}

#[test]
fn invalid_policy_is_rejected_with_the_field() {
    for (rules, expected) in [
        ("", "rules is empty"),
        ("{level: None}, {}", "rules[1]: level is missing"),
        ("{level: All}", "rules[0]: level: unknown variant `All`, expected one of `None`"),
        ("{level: None, user: [a]}", "rules[0]: user: unknown field"),
        ("{level: None, users: a}", "rules[0]: users: invalid type: string \"a\""),
        ("{level: None, omitStages: [End]}", "rules[0]: omitStages: unknown variant `End`"),
        ("{level: None, nonResourceURLs: ['/*/a']}", "rules[0]: nonResourceURLs has \"/*/a\""),
        ("{level: None, nonResourceURLs: [/a], namespaces: [a]}", "rules[0]: nonResourceURLs cannot"),
        ("{level: None, resources: [{group: apps/v1}]}", "rules[0]: resources[0].group is \"apps/v1\""),
        ("{level: None, resources: [{resourceNames: [a]}]}", "rules[0]: resources[0] has resourceNames"),
    ] {
        let error = parse(rules).unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    assert!(Policy::parse("").unwrap_err().starts_with("found 0 documents"));
    assert!(Policy::parse("kind: Pod").unwrap_err().ends_with("write audit.k8s.io/v1 and Policy"));
}
