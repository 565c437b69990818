//! Tests of `explain`, `api-versions` and `cluster-info`.

use super::harness::Stead;

#[tokio::test]
async fn a_field_is_explained_as_kubectl_explains_it() {
    let stead = Stead::start().await;
    let expected = "\
GROUP:      apps
KIND:       StatefulSet
VERSION:    v1

FIELD: updateStrategy <StatefulSetUpdateStrategy>


DESCRIPTION:
    updateStrategy indicates the StatefulSetUpdateStrategy that will be employed
    to update Pods in the StatefulSet when a revision is made to Template.
    StatefulSetUpdateStrategy indicates the strategy that the StatefulSet
    controller will use to perform updates. It includes any additional
    parameters necessary to perform the update for the indicated strategy.
    
FIELDS:
  rollingUpdate\t<RollingUpdateStatefulSetStrategy>
    RollingUpdate is used to communicate parameters when Type is
    RollingUpdateStatefulSetStrategyType.

  type\t<string>
    Type indicates the type of the StatefulSetUpdateStrategy. Default is
    RollingUpdate.


";
    assert_eq!(stead.ok("explain sts.spec.updateStrategy").await, expected);
    assert_eq!(stead.ok("explain statefulsets.apps.spec.updateStrategy").await, expected);
}

#[tokio::test]
async fn recursive_lists_all_nested_fields() {
    let stead = Stead::start().await;
    let output = stead.ok("explain hpa --recursive --api-version=autoscaling/v1").await;
    let fields: Vec<&str> = output.lines().skip_while(|line| *line != "FIELDS:").skip(1).collect();
    assert!(
        fields.starts_with(&["  apiVersion\t<string>", "  kind\t<string>", "  metadata\t<ObjectMeta>"]),
        "{output}"
    );
    for line in [
        "    annotations\t<map[string]string>",
        "    creationTimestamp\t<string>",
        "      fieldsV1\t<FieldsV1>",
        "    ownerReferences\t<[]OwnerReference>",
        "      apiVersion\t<string> -required-",
        "    maxReplicas\t<integer> -required-",
    ] {
        assert!(fields.contains(&line), "{line:?} is not in:\n{output}");
    }
    assert_eq!(stead.fails("explain cm.nothing").await, "error: field \"nothing\" does not exist\n");
    let stderr = stead.fails("explain hpa --api-version=autoscaling/v7").await;
    assert_eq!(stderr, "error: the server has no autoscaling/v7: see api-versions for what it has\n");
}

#[tokio::test]
async fn api_versions_and_cluster_info_work() {
    let stead = Stead::start().await;
    let versions = stead.ok("api-versions").await;
    let versions: Vec<&str> = versions.lines().collect();
    assert!(versions.is_sorted(), "{versions:?}");
    for version in ["apps/v1", "autoscaling/v1", "autoscaling/v2", "events.k8s.io/v1", "v1"] {
        assert!(versions.contains(&version), "{version}");
    }
    let service = |name: &str, ports: &str| {
        format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: kube-system, labels: \
             {{kubernetes.io/cluster-service: 'true'}}}}, spec: {{ports: {ports}}}}}\n---\n"
        )
    };
    let services = service("ui", "[{port: 443}]") + &service("web", "[{name: http, port: 80}]");
    let file = stead.manifest("services.yaml", &services);
    stead.ok(&format!("create -f {}", file.display())).await;
    let output = stead.ok("cluster-info").await;
    let server =
        output.lines().next().and_then(|line| line.strip_prefix("Kubernetes control plane is running at "));
    let server = server.expect("the API's address");
    assert!(server.starts_with("https://127.0.0.1:"), "{output}");
    let services = format!("{server}/api/v1/namespaces/kube-system/services");
    assert!(output.contains(&format!("\nui is running at {services}/https:ui:/proxy\n")), "{output}");
    assert!(output.ends_with(&format!("\nweb is running at {services}/web:http/proxy\n")), "{output}");
}
