apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
# For service discovery.
- apiGroups: [""]
  resources: [endpoints, nodes, pods, services]
  verbs: [get, list, watch]
# For scraping the nodes and the API.
- apiGroups: [""]
  resources: [nodes/metrics]
  verbs: [get]
- nonResourceURLs: [/metrics]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects:
# Change the namespace if you apply this file to another one.
- {kind: ServiceAccount, name: prometheus, namespace: default}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yml: |
    global:
      scrape_interval: 15s
      evaluation_interval: 15s
    rule_files: [rules.yml]

    scrape_configs:
    - job_name: kubernetes-apiservers
      kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [default]}}]
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      relabel_configs:
      - action: keep
        source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpoint_port_name]
        regex: kubernetes;https
      # A server that runs its node in the same process, as stead and k3s do, repeats that node's series.
      metric_relabel_configs:
      - {action: drop, source_labels: [__name__], regex: (container|kubelet)_.+}

    - job_name: kubernetes-nodes
      kubernetes_sd_configs: [{role: node}]
      metrics_path: /metrics
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      relabel_configs:
      - {action: labelmap, regex: __meta_kubernetes_node_label_(.+)}

    - job_name: kubernetes-cadvisor
      kubernetes_sd_configs: [{role: node}]
      metrics_path: /metrics/cadvisor
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      relabel_configs:
      - {action: labelmap, regex: __meta_kubernetes_node_label_(.+)}

    - job_name: kubernetes-probes
      kubernetes_sd_configs: [{role: node}]
      metrics_path: /metrics/probes
      scheme: https
      tls_config: {ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt}
      authorization: {credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token}
      relabel_configs:
      - {action: labelmap, regex: __meta_kubernetes_node_label_(.+)}

    # Pods with the annotation prometheus.io/scrape: "true", at each of their container ports.
    - job_name: kubernetes-pods
      kubernetes_sd_configs: [{role: pod}]
      relabel_configs:
      - {action: keep, source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape], regex: "true"}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
  rules.yml: |
    groups:
    - name: storage
      rules:
      - alert: KubePersistentVolumeFillingUp
        expr: |
          kubelet_volume_stats_available_bytes / kubelet_volume_stats_capacity_bytes < 0.03
          and kubelet_volume_stats_used_bytes > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: PVC {{ $labels.namespace }}/{{ $labels.persistentvolumeclaim }} has less than 3% free space.
---
apiVersion: v1
kind: Service
metadata: {name: prometheus}
spec:
  clusterIP: None
  selector: {app: prometheus}
  ports: [{name: web, port: 9090}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: prometheus}
spec:
  serviceName: prometheus
  selector:
    matchLabels: {app: prometheus}
  template:
    metadata:
      labels: {app: prometheus}
      annotations: {prometheus.io/scrape: "true"}
    spec:
      serviceAccountName: prometheus
      securityContext: {runAsUser: 65534, runAsGroup: 65534, fsGroup: 65534}
      containers:
      - name: prometheus
        image: prom/prometheus:v3.5.0
        args:
        - --config.file=/etc/prometheus/prometheus.yml
        - --storage.tsdb.path=/prometheus
        - --storage.tsdb.retention.size=1500MB
        ports: [{name: web, containerPort: 9090}]
        readinessProbe:
          httpGet: {path: /-/ready, port: web}
        volumeMounts:
        - {name: config, mountPath: /etc/prometheus}
        - {name: data, mountPath: /prometheus}
      volumes:
      - name: config
        configMap: {name: prometheus}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 2Gi}
