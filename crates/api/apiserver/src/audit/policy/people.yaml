apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived]
rules:
- level: Metadata
  resources:
  - resources: [pods/exec, pods/attach, pods/portforward]
- level: None
  userGroups: ["system:nodes"]
# Servers poll each other.
- level: None
  users: [stead-admin]
  nonResourceURLs: [/servers/certificate-authority, /servers/drain, /servers/epoch, /servers/keys, /servers/whereabouts]
# Reviews change nothing.
- level: None
  resources:
  - group: authentication.k8s.io
  - group: authorization.k8s.io
- level: None
  verbs: [update]
  resources:
  - group: coordination.k8s.io
- level: Metadata
  resources:
  - resources: [secrets]
- level: Metadata
  verbs: [create, update, patch, delete, deletecollection, post, put]
