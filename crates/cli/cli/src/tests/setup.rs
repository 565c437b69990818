//! Cordons, TLS Secrets and Compose files.

use base64::prelude::{BASE64_STANDARD, Engine as _};

use super::harness::Stead;

#[tokio::test]
async fn cordon_and_uncordon_match_kubectl() {
    let stead = Stead::start().await;
    let node = |name| {
        format!("---\n{{apiVersion: v1, kind: Node, metadata: {{name: {name}, labels: {{zone: {name}}}}}}}\n")
    };
    stead
        .ok(&format!("create -f {}", stead.manifest("nodes.yaml", &(node("a") + &node("b"))).display()))
        .await;
    assert!(stead.fails("cordon a absent").await.contains("\"absent\" not found"));
    assert!(stead.fails("cordon pod/a").await.contains("is not a node"));
    for (line, expected) in [
        ("cordon a --dry-run=client", "node/a cordoned (dry run)\n"),
        ("cordon a --dry-run=server", "node/a cordoned (server dry run)\n"),
        ("cordon -l zone=a", "node/a cordoned\n"),
        ("get node a -o jsonpath={.spec.unschedulable}", "true"),
        ("cordon node/a b", "node/a already cordoned\nnode/b cordoned\n"),
        ("node uncordon a", "node/a uncordoned\n"),
        ("uncordon a b", "node/a already uncordoned\nnode/b uncordoned\n"),
    ] {
        assert_eq!(stead.ok(line).await, expected);
    }
}

#[tokio::test]
async fn tls_secret_requires_a_matching_pair() {
    let stead = Stead::start().await;
    let pki = stead.dir().join("pki");
    let create =
        |cert, key| format!("create secret tls web --cert={0}/{cert} --key={0}/{key}", pki.display());
    for (cert, key, expected) in [
        ("server.crt", "admin.key", "does not match"),
        ("server.key", "server.key", "has no valid certificate"),
        ("server.crt", "server.crt", "has no private key"),
        ("absent", "server.key", "error reading"),
    ] {
        let error = stead.fails(&create(cert, key)).await;
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(stead.ok(&create("server.crt", "server.key")).await, "secret/web created\n");
    let [cert, key] = ["server.crt", "server.key"]
        .map(|file| BASE64_STANDARD.encode(std::fs::read(pki.join(file)).unwrap()));
    assert_eq!(
        stead.ok(r"get secret web -o jsonpath={.type},{.data.tls\.crt},{.data.tls\.key}").await,
        format!("kubernetes.io/tls,{cert},{key}")
    );
}

#[tokio::test]
async fn compose_file_prevents_its_whole_directory_from_being_applied() {
    let stead = Stead::start().await;
    stead.manifest("a.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}");
    let file = stead.manifest("compose.yaml", "services:\n  db:\n    image: postgres:16\n");
    for verb in ["apply", "create"] {
        for path in [file.as_path(), stead.dir()] {
            let error = stead.fails(&format!("{verb} -f {}", path.display())).await;
            assert!(error.contains(&format!("kompose convert -f {}", file.display())), "{error}");
        }
    }
    assert!(stead.fails("get configmap a").await.contains("NotFound"));
}
