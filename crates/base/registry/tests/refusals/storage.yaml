plural: persistentvolumeclaims
made:
- when: {metadata: {annotations: {stead.dev/exclude-paths-from-backup: "/cache, media/thumbnails"}}}
  then: []
- when: {metadata: {annotations: {stead.dev/exclude-paths-from-backup: "cache,*.tmp"}}}
  then: ['metadata.annotations[stead.dev/exclude-paths-from-backup]: Invalid value: "cache,*.tmp": "*.tmp" must not be a pattern: name the file or directory itself']
- when: {metadata: {annotations: {stead.dev/exclude-paths-from-backup: cache}}, spec: {volumeMode: Block}}
  then: ['metadata.annotations[stead.dev/exclude-paths-from-backup]: Invalid value: "cache": a block volume has no paths: remove the annotation']
- when: {spec: {accessModes: null, resources: null}}
  then:
  - "spec.accessModes: Required value: at least 1 access mode is required"
  - "spec.resources[storage]: Required value"
- when: {spec: {accessModes: [Often, ReadWriteOnce, ReadWriteOncePod], resources: {requests: {storage: 0}}, volumeMode: Tape, storageClassName: Fast}}
  then:
  - "spec.accessModes: Unsupported value: \"Often\": supported values: \"ReadOnlyMany\", \"ReadWriteMany\", \"ReadWriteOnce\", \"ReadWriteOncePod\""
  - "spec.accessModes: Forbidden: may not use ReadWriteOncePod with other access modes"
  - "spec.resources[storage]: Invalid value: \"0\": must be greater than zero"
  - "spec.storageClassName: Invalid value: \"Fast\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
  - "spec.volumeMode: Unsupported value: \"Tape\": supported values: \"Block\", \"Filesystem\""
- when: {spec: {dataSource: {kind: VolumeSnapshot, name: s}}}
  then:
  - "spec.dataSource: Invalid value: \"VolumeSnapshot\": must be 'PersistentVolumeClaim' when referencing the default apiGroup"
  - "spec.dataSourceRef: Invalid value: \"VolumeSnapshot\": must be 'PersistentVolumeClaim' when referencing the default apiGroup"
changed:
- given: {spec: {storageClassName: standard}}
  when: {spec: {storageClassName: other}}
  then: &claim
  - "spec: Forbidden: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims"
- when: {spec: {storageClassName: standard, volumeName: pvc-1}}
  then: []
- given: {spec: {volumeName: pvc-1}}
  when: {spec: {volumeName: pvc-2}}
  then: *claim
- when: {spec: {resources: {requests: {storage: 20Gi}}}}
  then: *claim
- given: {status: {phase: Bound, capacity: {storage: 10Gi}}}
  when: {spec: {resources: {requests: {storage: 20Gi}}}}
  then: []
- given: {status: {phase: Bound, capacity: {storage: 10Gi}}}
  when: {spec: {resources: {requests: {storage: 5Gi}}}}
  then: ["spec.resources.requests.storage: Forbidden: field can not be less than status.capacity"]
reported:
- when: {status: {capacity: {storage: -1Gi}}}
  then: ["status.capacity[storage]: Invalid value: \"-1Gi\": must be a valid resource quantity"]
- when: {status: {phase: Bound, capacity: {storage: 10Gi}}}
  then: []
warned:
- when: {spec: {volumeMode: Block, volumeAttributesClassName: fast}}
  then: ["spec.volumeAttributesClassName: stead does not act on this field yet"]
- when: {metadata: {annotations: {volume.beta.kubernetes.io/storage-class: local}}, spec: {resources: {requests: {storage: 1500m}}}}
  then:
  - "spec.resources.requests[storage]: fractional byte value \"1500m\" is invalid, must be an integer"
  - "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute instead"
---
plural: persistentvolumes
made:
- when: {spec: {accessModes: null, capacity: null, hostPath: null}}
  then:
  - "spec.accessModes: Required value"
  - "spec.capacity: Required value"
  - "spec: Required value: must specify a volume type"
- when: {spec: {nfs: {server: s, path: /}, persistentVolumeReclaimPolicy: Burn, capacity: {cpu: 1}}}
  then:
  - "spec.capacity: Unsupported value: {\"cpu\":\"1\",\"storage\":\"10Gi\"}: supported values: \"storage\""
  - "spec.persistentVolumeReclaimPolicy: Unsupported value: \"Burn\": supported values: \"Delete\", \"Recycle\", \"Retain\""
  - "spec.nfs: Forbidden: may not specify more than 1 volume type"
- when: {spec: {hostPath: {path: //./}, persistentVolumeReclaimPolicy: Recycle}}
  then: ["spec.persistentVolumeReclaimPolicy: Forbidden: may not be 'recycle' for a hostPath mount of '/'"]
- when: {spec: {hostPath: null, nfs: {server: s, path: export}}}
  then: ['spec.nfs.path: Invalid value: "export": must be an absolute path']
- when: {spec: {hostPath: null, local: {path: /srv}}}
  then: ["spec.nodeAffinity: Required value: Local volume requires node affinity"]
changed:
- when: {spec: {hostPath: {path: /elsewhere}}}
  then: ["spec.persistentvolumesource: Forbidden: spec.persistentvolumesource is immutable after creation"]
- when: {spec: {volumeMode: Block}}
  then: ["volumeMode: Invalid value: \"Block\": field is immutable"]
- when: {spec: {persistentVolumeReclaimPolicy: Delete, claimRef: {name: c, namespace: default}, capacity: {storage: 20Gi}}}
  then: []
warned:
- when: {spec: {hostPath: null, fc: {wwids: [w]}}}
  then: ["spec.fc: stead does not act on this field yet"]
---
plural: storageclasses
made:
- when: {provisioner: null, volumeBindingMode: Never, reclaimPolicy: Recycle}
  then:
  - "provisioner: Required value"
  - "reclaimPolicy: Unsupported value: \"Recycle\": supported values: \"Delete\", \"Retain\""
  - "volumeBindingMode: Unsupported value: \"Never\": supported values: \"Immediate\", \"WaitForFirstConsumer\""
changed:
- when: {provisioner: other.dev/x, parameters: {a: b}, reclaimPolicy: Retain, volumeBindingMode: WaitForFirstConsumer}
  then:
  - "parameters: Forbidden: updates to parameters are forbidden."
  - "provisioner: Forbidden: updates to provisioner are forbidden."
  - "reclaimPolicy: Forbidden: updates to reclaimPolicy are forbidden."
  - "volumeBindingMode: Invalid value: \"WaitForFirstConsumer\": field is immutable"
- when: {allowVolumeExpansion: true}
  then: []
warned:
- when: {provisioner: ebs.csi.aws.com}
  then: ["provisioner: stead only provisions volumes for \"stead.dev/local\"; PVCs of this class stay Pending unless an external provisioner handles \"ebs.csi.aws.com\""]
- when: {provisioner: kubernetes.io/no-provisioner}
  then: []
---
plural: volumesnapshots
made:
- when: {spec: {source: {volumeSnapshotContentName: c}, volumeSnapshotClassName: ""}}
  then:
  - "spec.source: Invalid value: {\"persistentVolumeClaimName\":\"data-db-0\",\"volumeSnapshotContentName\":\"c\"}: exactly one of volumeSnapshotContentName and persistentVolumeClaimName must be set"
  - "spec.volumeSnapshotClassName: Invalid value: \"\": volumeSnapshotClassName must not be the empty string when set"
changed:
- when: {spec: {source: {persistentVolumeClaimName: other}}}
  then: ["spec.source.persistentVolumeClaimName: Invalid value: \"other\": field is immutable"]
---
plural: volumesnapshotclasses
made:
- when: {driver: null, deletionPolicy: Recycle}
  then:
  - "driver: Required value"
  - "deletionPolicy: Unsupported value: \"Recycle\": supported values: \"Delete\", \"Retain\""
warned:
- when: {driver: ebs.csi.aws.com}
  then: ["driver: stead creates snapshots for \"stead.dev/local\" only; snapshots of this class stay pending until an external controller handles \"ebs.csi.aws.com\""]
---
plural: volumesnapshotcontents
made:
- when: {spec: {driver: null, deletionPolicy: null, source: {volumeHandle: null}, volumeSnapshotRef: {name: null}}}
  then:
  - "spec.deletionPolicy: Required value"
  - "spec.driver: Required value"
  - "spec.source: Invalid value: {}: exactly one of volumeHandle and snapshotHandle must be set"
  - "spec.volumeSnapshotRef.name: Required value"
changed:
- when: {spec: {source: {volumeHandle: pvc-2}}}
  then: ["spec.source.volumeHandle: Invalid value: \"pvc-2\": field is immutable"]
---
plural: csidrivers
made:
- when: {spec: {fsGroupPolicy: Always, volumeLifecycleModes: [Inline], tokenRequests: [{audience: a}, {audience: a, expirationSeconds: 5}]}}
  then:
  - "spec.fsGroupPolicy: Unsupported value: \"Always\": supported values: \"File\", \"None\", \"ReadWriteOnceWithFSType\""
  - "spec.volumeLifecycleModes: Unsupported value: \"Inline\": supported values: \"Persistent\", \"Ephemeral\""
  - "spec.tokenRequests[1].audience: Duplicate value: \"a\""
  - "spec.tokenRequests[1].expirationSeconds: Invalid value: 5: must be between 600 and 4294967296, inclusive"
---
plural: csinodes
made:
- when: {spec: {drivers: [{name: a}, {name: a, nodeID: n1, allocatable: {count: -1}}]}}
  then:
  - "spec.drivers[0].nodeID: Required value"
  - "spec.drivers[1].allocatable.count: Invalid value: -1: must be greater than or equal to 0"
  - "spec.drivers[1].name: Duplicate value: \"a\""
---
plural: volumeattachments
made:
- when: {spec: {source: {persistentVolumeName: null}}}
  then: ["spec.source: Required value: must specify exactly one of inlineVolumeSpec and persistentVolumeName"]
---
plural: volumemoves
made:
- when: {spec: {toNode: null}}
  then: ["spec: Required value: set toNode, fromNode, storageClassName or promote"]
- when: {spec: {promote: true, storageClassName: ssd}}
  then: ["spec.storageClassName: Forbidden: may not be set together with promote"]
- when: {spec: {claimName: null, fromNode: b}}
  then: ["spec.claimName: Required value", "spec.fromNode: Forbidden: may not be set together with toNode"]
