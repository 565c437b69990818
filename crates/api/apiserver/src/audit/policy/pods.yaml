apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Metadata
  resources:
  - resources: [pods/exec, pods/attach, pods/portforward]
- level: None
  verbs: [create, update, patch]
  resources:
  - resources: [events]
  - group: events.k8s.io
  - group: authentication.k8s.io
  - group: authorization.k8s.io
# Operators and Patroni renew locks and report their state every few seconds.
- level: None
  verbs: [update, patch]
  resources:
  - resources: [configmaps, endpoints, pods]
  - group: coordination.k8s.io
  - group: "*"
    resources: ["*/status"]
- level: Metadata
  verbs: [create, update, patch, delete, deletecollection, post, put]
