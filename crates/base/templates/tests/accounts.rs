//! Further databases and users, and the exposure of reads.

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};
use templates::{AccountChange, Catalog, Existing, Manifest, NewAccount, Options, Request};

const ENGINES: [&str; 3] = ["mariadb", "mysql", "postgres"];

/// A server `shop`, whose passwords are numbered.
struct Server {
    app: &'static str,
    manifest: Option<Manifest>,
    passwords: u32,
}

impl Server {
    fn new(app: &'static str) -> Self {
        Self { app, manifest: None, passwords: 0 }
    }

    fn render(&mut self, options: Options) -> Result<(), String> {
        let existing = self.manifest.as_ref().map(|last| Existing::read(&last.objects[0], None).unwrap());
        let request = Request { app: self.app, name: "shop", namespace: "default", options };
        let manifest = Catalog::built_in().render(&request, existing.as_ref(), || {
            self.passwords += 1;
            format!("password{}", self.passwords)
        });
        self.manifest = Some(manifest.map_err(|error| error.to_string())?);
        Ok(())
    }

    fn change(&mut self, change: AccountChange) -> Result<(), String> {
        self.render(Options { account_change: Some(change), ..Options::default() })
    }

    fn manifest(&self) -> &Manifest {
        self.manifest.as_ref().unwrap()
    }

    fn object(&self, kind: &str, name: &str) -> Value {
        let mut objects = self.manifest().objects.iter();
        objects.find(|object| object["kind"] == kind && object.name() == name).cloned().unwrap_or_default()
    }

    fn key(&self, key: &str) -> Value {
        self.object("Secret", "shop-credentials")["stringData"][key].clone()
    }

    fn admits(&self, namespace: &str) -> bool {
        let selector =
            json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": namespace}}});
        self.object("NetworkPolicy", "shop")["spec"]["ingress"][1]["from"]
            .as_array()
            .unwrap()
            .contains(&selector)
    }
}

/// Empty strings are omitted flags.
fn add(user: &str, database: &str, is_read_only: bool, namespaces: &str) -> AccountChange {
    let flag = |value: &str| (!value.is_empty()).then(|| value.to_owned());
    let namespaces = namespaces.split_whitespace().map(str::to_owned).collect();
    AccountChange::Add(NewAccount { user: flag(user), database: flag(database), is_read_only, namespaces })
}

#[test]
fn a_user_keeps_what_a_command_omits_and_restarts_no_server() {
    for app in ENGINES {
        let mut server = Server::new(app);
        server.render(Options::default()).unwrap();
        let set = server.object("StatefulSet", "shop");
        server.change(add("my_reader", "", true, "reports default")).unwrap();
        let password = server.key("user.my_reader.password");
        server.change(add("my_reader", "", false, "017")).unwrap();
        server.render(Options::default()).unwrap();
        assert_eq!(server.key("user.my_reader.access"), "read app");
        assert_eq!(server.key("user.my_reader.password"), password);
        assert_eq!(server.object("StatefulSet", "shop"), set);
        assert!(server.admits("reports") && server.admits("017"));
        let secrets = server.manifest().secrets_elsewhere.iter();
        let secrets = Vec::from_iter(secrets.map(|secret| (secret.namespace(), secret.name())));
        assert_eq!(secrets, [("017", "shop-my-reader"), ("reports", "shop-my-reader")]);
    }
}

#[test]
fn a_removed_user_returns_with_a_new_password_and_without_its_namespaces() {
    let mut server = Server::new("postgres");
    server.change(add("", "blog", false, "web")).unwrap();
    server.change(add("reader", "blog", true, "")).unwrap();
    server.change(add("other", "", false, "")).unwrap();
    let password = server.key("user.blog.password");
    for _ in 0..2 {
        server.change(AccountChange::RemoveDatabase("blog".to_owned())).unwrap();
    }
    let current = server.manifest().accounts.iter().filter(|account| !account.is_removed);
    assert_eq!(Vec::from_iter(current.map(|account| &account.user)), ["other"]);
    assert_eq!(server.key("user.blog.password"), "");
    assert!(!server.admits("web"));

    server.change(add("", "blog", false, "")).unwrap();
    assert!(![password, json!("")].contains(&server.key("user.blog.password")));
    assert!(!server.admits("web") && server.manifest().secrets_elsewhere.is_empty());
}

#[test]
fn impossible_changes_name_the_flag_and_the_value() {
    for app in ENGINES {
        let mut server = Server::new(app);
        let drop = |database: &str| AccountChange::DropDatabase(database.to_owned());
        assert!(server.change(drop("blog")).unwrap_err().contains("needs an existing server"));
        server.change(add("a_b", "", false, "")).unwrap();
        let (admin, system) = if app == "postgres" { ("postgres", "template1") } else { ("root", "MySQL") };
        for (change, expected) in [
            (add(admin, "", false, ""), "this user name is reserved"),
            (add("x", system, false, ""), "this database name is reserved"),
            (add("credentials_kept", "", false, ""), "this user name is reserved"),
            (add("", "app", false, ""), r#"invalid --database "app": the server's first user"#),
            (add("", "Blog", false, ""), "name its user with --user"),
            (add("a'b", "", false, ""), r#"invalid --user "a'b""#),
            (add("x", "a`b", false, ""), r#"invalid --database "a`b""#),
            (add("x", "", false, "A"), r#"invalid --for-namespace "A""#),
            (add("a-b", "", false, ""), "the user a_b has secret/shop-a-b"),
            (add("a_b", "", true, ""), "write access to app, which cannot change"),
            (add("a_b", "blog", false, ""), "write access to app, which cannot change"),
            (AccountChange::RemoveUser("app".to_owned()), r#"invalid --remove-user "app""#),
            (AccountChange::RemoveDatabase("typo".to_owned()), r#"invalid --remove-database "typo""#),
            (drop("app"), "the server's first database"),
            (drop(system), "this database name is reserved"),
        ] {
            let error = server.change(change).unwrap_err();
            assert!(error.contains(expected), "{app}: {error}");
        }
    }
    let error = Server::new("redis").change(add("x", "", false, "")).unwrap_err();
    assert!(error.starts_with("--user does not apply"), "{error}");
}

#[test]
fn reads_are_exposed_on_another_port_until_either_flag_closes_them() {
    for app in ENGINES {
        let mut server = Server::new(app);
        let options = |options| serde_json::from_value(options).unwrap();
        assert!(server.render(options(json!({"exposeReads": true}))).unwrap_err().contains("add --expose"));
        server
            .render(options(json!({"serviceType": "LoadBalancer", "sourceRanges": ["192.0.2.0/24"]})))
            .unwrap();
        assert_eq!(server.object("Service", "shop-read-external"), Value::Null);
        for (change, expected) in [
            (json!({"exposeReads": true}), "LoadBalancer"),
            (json!({"serviceType": "ClusterIP"}), "ClusterIP"),
            (json!({"serviceType": "LoadBalancer"}), "LoadBalancer"),
            (json!({"exposeReads": false}), "ClusterIP"),
        ] {
            server.render(options(change)).unwrap();
            let external = &server.object("Service", "shop-read-external")["spec"];
            let internal = &server.object("Service", "shop-read")["spec"];
            assert_eq!(external["type"], expected);
            assert_eq!(external["loadBalancerSourceRanges"].is_array(), expected == "LoadBalancer");
            assert_eq!(external["selector"], internal["selector"]);
            assert_eq!(external["ports"][0]["targetPort"], internal["ports"][0]["port"]);
            assert_ne!(external["ports"][0]["port"], internal["ports"][0]["port"]);
        }
    }
}
