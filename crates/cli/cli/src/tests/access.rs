use super::harness::Stead;

#[tokio::test]
async fn create_role_and_can_i_work() {
    let stead = Stead::start().await;
    let made = stead.run(&["create", "role", "r", "--verb=get,list", "--resource=pods,pods/log,sts"]).await;
    assert_eq!(made.out, "role.rbac.authorization.k8s.io/r created\n", "{}", made.err);
    let rules = stead.run(&["get", "role", "r", "-o", "jsonpath={.rules}"]).await.out;
    assert_eq!(
        rules,
        "[{\"apiGroups\":[\"\"],\"resources\":[\"pods\",\"pods/log\"],\"verbs\":[\"get\",\"list\"]},\
         {\"apiGroups\":[\"apps\"],\"resources\":[\"statefulsets\"],\"verbs\":[\"get\",\"list\"]}]"
    );
    let bind = ["create", "rolebinding", "b", "--role=r", "--user=ada", "--serviceaccount=default:robot"];
    assert_eq!(stead.run(&bind).await.out, "rolebinding.rbac.authorization.k8s.io/b created\n");

    let yes = stead.run(&["auth", "can-i", "list", "sts", "--as=ada"]).await;
    assert_eq!((yes.out.as_str(), yes.code), ("yes\n", 0), "{}", yes.err);
    let no = stead.run(&["auth", "can-i", "delete", "pods/x", "--as=ada"]).await;
    assert_eq!((no.out.as_str(), no.code), ("no\n", 1));
    let part =
        ["auth", "can-i", "get", "pods", "--subresource=log", "--as=system:serviceaccount:default:robot"];
    assert_eq!(stead.run(&part).await.out, "yes\n");
    let path = stead.run(&["auth", "can-i", "get", "/metrics", "--as=ada", "-q"]).await;
    assert_eq!((path.out.as_str(), path.code), ("", 1));
    let wide = stead.run(&["auth", "can-i", "list", "pods", "-A", "--as=ada"]).await;
    assert_eq!((wide.out.as_str(), wide.code), ("no\n", 1));

    let nobody = stead.run(&["create", "rolebinding", "c", "--role=r", "--clusterrole=r"]).await;
    assert_ne!(nobody.code, 0);
}

#[tokio::test]
async fn whoami_and_create_token_work() {
    let stead = Stead::start().await;
    let admin = stead.run(&["auth", "whoami"]).await.out;
    let rows: Vec<Vec<&str>> = admin.lines().map(|line| line.split("   ").map(str::trim).collect()).collect();
    let output = |what: &str| rows.iter().find(|row| row[0] == what).and_then(|row| row.last().copied());
    assert_eq!(output("Username"), Some("stead-admin"), "{admin}");
    assert_eq!(output("Groups"), Some("[system:masters system:authenticated]"), "{admin}");
    let certificate = output("Extra: authentication.kubernetes.io/credential-id").unwrap_or_default();
    assert!(certificate.starts_with("[X509SHA256="), "{admin}");
    stead.run(&["create", "serviceaccount", "robot"]).await;
    let token = stead.run(&["create", "token", "robot", "--duration=1h"]).await;
    assert_eq!(token.out.trim().split('.').count(), 3, "{}", token.err);
    let short = stead.run(&["create", "token", "robot", "--duration=1m"]).await;
    assert!(short.err.contains("may not specify a duration less than 10 minutes"), "{}", short.err);
}

#[tokio::test]
async fn user_who_can_run_pods_is_kept_from_the_nodes() {
    let stead = Stead::start().await;
    for namespace in ["kube-system", "shop", "agents"] {
        stead.run(&["create", "namespace", namespace]).await;
        stead.ok(&format!("create serviceaccount default -n {namespace}")).await;
    }
    stead.ok("create configmap kube-root-ca.crt -n kube-system").await;
    let add = |arguments: &str| format!("user add {arguments} --server https://api.test");
    let on_host = |namespace: &str| {
        format!(r#"run p -n {namespace} --image=a --overrides={{"spec":{{"hostPID":true}}}}"#)
    };
    let level = async |namespace: &str| {
        stead.ok(&format!("get namespace {namespace} -o jsonpath={{.metadata.labels}}")).await
    };

    stead.ok(&add("viewer --role view -n shop")).await;
    assert!(!level("shop").await.contains("enforce"));
    assert!(stead.ok(&add("ann --role edit -n shop")).await.starts_with("apiVersion: v1"));
    assert!(stead.fails(&on_host("shop")).await.contains("violates PodSecurity \"baseline"));
    stead.ok("label namespace shop --overwrite pod-security.kubernetes.io/enforce=restricted").await;
    stead.ok(&add("bob --role admin -n shop")).await;
    assert!(level("shop").await.contains("restricted"));

    stead.ok(&on_host("agents")).await;
    stead
        .ok("create clusterrolebinding root --clusterrole=cluster-admin --serviceaccount=shop:default")
        .await;
    for (arguments, cause) in [
        ("edit -n agents", "would stop pod/p"),
        ("edit -n shop", "ServiceAccounts default"),
        ("cluster-admin -n shop", "can turn off Pod Security"),
        ("edit -n kube-system", "the cluster's credentials"),
        ("edit -A", "runs pods in kube-system"),
    ] {
        let error = stead.fails(&add(&format!("eve --role {arguments}"))).await;
        assert!(error.contains(cause) && error.contains("--allow-host-access"), "{error}");
    }
    assert!(!stead.ok("user ls").await.contains("eve"));
    stead.ok(&add("eve --role edit -n agents --allow-host-access")).await;
    assert!(!level("agents").await.contains("enforce"));
}

#[tokio::test]
async fn default_level_of_the_cluster_is_not_lowered() {
    let stead = Stead::start().await;
    stead.run(&["create", "namespace", "kube-system"]).await;
    stead.ok("create configmap kube-root-ca.crt -n kube-system").await;
    stead.ok("annotate namespace kube-system stead.dev/pod-security=restricted").await;
    stead.ok("user add ann --role edit --server https://api.test").await;
    assert!(!stead.ok("get namespace default -o json").await.contains("enforce"));
}

#[tokio::test]
async fn ui_is_not_exposed_without_its_flag() {
    let stead = Stead::start().await;
    let error = stead.fails("ui --no-browser --listen=0.0.0.0:0").await;
    assert!(error.contains("--allow-unencrypted"), "{error}");
}
