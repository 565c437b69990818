use base64::prelude::{BASE64_STANDARD, Engine as _};
use planner::alert::Severity;
use serde_json::json;

use super::*;
use crate::warnings::{AlertName, Subject};

fn secret(namespace: &str, entries: &[(&str, &str)]) -> serde_json::Value {
    let encoded = entries.iter().map(|(key, value)| (*key, BASE64_STANDARD.encode(value)));
    let metadata = json!({"namespace": namespace, "name": "login", "uid": namespace, "resourceVersion": "1"});
    json!({"metadata": metadata, "data": BTreeMap::from_iter(encoded)})
}

fn shop(entries: &[(&str, &str)]) -> World {
    let mut world = World::default();
    let metadata = json!({"name": "shop", "uid": "shop", "resourceVersion": "1"});
    world.apply(("v1", "Namespace"), json!({"metadata": metadata})).unwrap();
    world.apply(("v1", "Secret"), secret("shop", entries)).unwrap();
    let container = json!({"name": "main", "env": [{"name": "DB_PASSWORD", "value": "literal"}]});
    let metadata = json!({"namespace": "shop", "name": "postgres-0", "uid": "p", "resourceVersion": "1"});
    world.apply(("v1", "Pod"), json!({"metadata": metadata, "spec": {"containers": [container]}})).unwrap();
    world
}

#[test]
fn output_loses_secrets_in_each_form() {
    let world = shop(&[
        ("url", "postgres://app:sword%2Ffish@db/shop"),
        ("password", "a\"b\\cdef"),
        ("pin", "4711"),
        ("licence", "first-line\nk3y-0f-the-second-line"),
        ("host", "postgres"),
        ("port", "5432"),
    ]);
    let mask = Mask::new(&world, &["shop"], &[]);
    for (line, expected) in [
        ("cannot open postgres://app:sword%2Ffish@db/shop", "cannot open _"),
        ("rejected sword/fish and literal", "rejected _ and _"),
        (r#"tried a"b\cdef, "a\"b\\cdef" and YSJiXGNkZWY="#, r#"tried _, "_" and _"#),
        ("code 4711, not 147110", "code _, not 147110"),
        ("a long line with k3y-0f…", "a long line with _…"),
        ("second-line was cut", "_ was cut"),
        ("postgres:5432 refused", "postgres:5432 refused"),
    ] {
        assert_eq!(mask.output(line).replace(REDACTED, "_"), expected);
    }
}

#[test]
fn urls_lose_their_credentials_without_a_secret() {
    let mask = Mask::new(&World::default(), &[], &[]);
    for (text, expected) in [
        ("redis://:hush@cache:6379/0 is down", "redis://_@cache:6379/0 is down"),
        ("https://hush@git.test/a", "https://_@git.test/a"),
        ("amqp://app:hu/s@h@mq", "amqp://_@mq"),
        ("mysql://app:hu…", "mysql://_…"),
        ("app:hush@tcp(db:3306)/shop", "app:_@tcp(db:3306)/shop"),
        ("jdbc:postgresql://db/shop?password=hush&ssl=true", "jdbc:postgresql://db/shop?password=_&ssl=true"),
        ("GET http://10.0.0.1:80/health failed", "GET http://10.0.0.1:80/health failed"),
    ] {
        assert_eq!(mask.sentence(text).replace(REDACTED, "_"), expected);
        assert!(!mask.output(text).contains("hu"), "{text}");
    }
    assert_eq!(mask.output("host=db password=hush user=app"), "host=db password=[redacted] user=app");
}

#[test]
fn password_that_is_a_name_stays_in_sentences() {
    let mask = Mask::new(&shop(&[("password", "postgres"), ("token", "secret")]), &["shop"], &[]);
    let advice = "pod/postgres-0 needs secret/login";
    assert_eq!(mask.sentence(advice), advice);
    assert_eq!(mask.output("tried postgres"), "tried [redacted]");
}

#[test]
fn warning_is_masked_with_the_namespaces_that_it_can_quote() {
    let world = shop(&[("password", "current")]);
    let former = [Arc::new(serde_json::from_value(secret("shop", &[("password", "rotated")])).unwrap())];
    let masked = |kind, namespace| {
        let probe = Cause::new("a probe").output("current rotated").fix("run it with current");
        let cause = Cause::new("a hook failed: current").because([probe]);
        let subject = Subject::new(kind, namespace, "a");
        let mut warnings = [Warning::new(AlertName::BackupFailed, Severity::Warning, subject, cause)];
        mask_warnings(&world, &former, &mut warnings);
        format!("{} {}", warnings[0].summary, warnings[0].chain).matches(REDACTED).count()
    };
    assert_eq!(masked("StatefulSet", "shop"), 5);
    assert_eq!(masked("BackupSchedule", SYSTEM_NAMESPACE), 5);
    // Otherwise, its users could test guesses of another namespace's passwords.
    assert_eq!(masked("StatefulSet", "other"), 0);
}
