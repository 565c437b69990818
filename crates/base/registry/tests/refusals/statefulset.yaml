plural: statefulsets
made:
- when: {metadata: {name: Postgres}}
  then:
  - "metadata.name: Invalid value: \"Postgres\": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
- when: {metadata: {name: null}}
  then: ["metadata.name: Required value: name or generateName is required"]
- when: {spec: {replicas: -1, minReadySeconds: -5, ordinals: {start: -2}}}
  then:
  - "spec.replicas: Invalid value: -1: must be greater than or equal to 0"
  - "spec.minReadySeconds: Invalid value: -5: must be greater than or equal to 0"
  - "spec.ordinals.start: Invalid value: -2: must be greater than or equal to 0"
- when: {spec: {podManagementPolicy: Sequential}}
  then: ["spec.podManagementPolicy: Invalid value: \"Sequential\": must be 'OrderedReady' or 'Parallel'"]
- when: {spec: {updateStrategy: {type: Recreate}}}
  then: ["spec.updateStrategy: Invalid value: {\"type\":\"Recreate\"}: must be 'RollingUpdate' or 'OnDelete'"]
- when: {spec: {updateStrategy: {type: OnDelete, rollingUpdate: {partition: 1}}}}
  then: ["spec.updateStrategy.rollingUpdate: Invalid value: {\"partition\":1}: only allowed for updateStrategy 'RollingUpdate'"]
- when: {spec: {updateStrategy: {rollingUpdate: {partition: -1, maxUnavailable: 0}}}}
  then:
  - "spec.updateStrategy.rollingUpdate.partition: Invalid value: -1: must be greater than or equal to 0"
  - "spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: 0: cannot be 0"
- when: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 101%}}}}
  then: ["spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: \"101%\": must not be greater than 100%"]
- when: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: half}}}}
  then: ["spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value: \"half\": a valid percent string must be a numeric string followed by an ending '%' (e.g. '1%',  or '93%', regex used for validation is '[0-9]+%')"]
- when: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 34%}}}}
  then: []
- when: {spec: {persistentVolumeClaimRetentionPolicy: {whenScaled: Keep}}}
  then: ["spec.persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: \"Keep\": supported values: \"Retain\", \"Delete\""]
- when: {spec: {serviceName: my.service}}
  then: ["spec.serviceName: Invalid value: \"my.service\": must not contain dots"]
- when: {spec: {serviceName: null}}
  then: []
- when: {spec: {selector: null}}
  then:
  - "spec.selector: Required value"
  - "spec.template.metadata.labels: Invalid value: {\"app\":\"postgres\"}: `selector` does not match template `labels`"
- when: {spec: {selector: {matchLabels: null}}}
  then: ["spec.selector: Invalid value: {}: empty selector is invalid for statefulset"]
- when: {spec: {selector: {matchLabels: {app: mysql}}}}
  then: ["spec.template.metadata.labels: Invalid value: {\"app\":\"postgres\"}: `selector` does not match template `labels`"]
- when: {spec: {template: {spec: {restartPolicy: OnFailure, activeDeadlineSeconds: 5}}}}
  then:
  - "spec.template.spec.restartPolicy: Unsupported value: \"OnFailure\": supported values: \"Always\""
  - "spec.template.spec.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in StatefulSet is not Supported"
- when: {spec: {template: {spec: {containers: null}}}}
  then: ["spec.template.spec.containers: Required value"]
- when: {spec: {volumeClaimTemplates: null}}
  then: ["spec.template.spec.containers[0].volumeMounts[0].name: Not found: \"data\""]
- when: {spec: {template: {spec: {ephemeralContainers: [{name: debug, image: busybox}]}}}}
  then: ["spec.template.spec.ephemeralContainers: Forbidden: ephemeral containers not allowed in pod template"]
- when: {metadata: {annotations: {stead.dev/reserve-ordinals: "1, 4-6", stead.dev/paused: "true"}}}
  then: []
- when: {metadata: {annotations: {stead.dev/reserve-ordinals: "", stead.dev/paused: "false"}}}
  then: []
- when: {metadata: {annotations: {stead.dev/reserve-ordinals: "1,two"}}}
  then: ["metadata.annotations[stead.dev/reserve-ordinals]: Invalid value: \"1,two\": \"two\" is neither an ordinal nor a range; write for instance \"1,4-6\""]
- when: {metadata: {annotations: {stead.dev/reserve-ordinals: "6-4"}}}
  then: ["metadata.annotations[stead.dev/reserve-ordinals]: Invalid value: \"6-4\": the range 6-4 ends before it begins; write 4-6"]
- when: {metadata: {annotations: {stead.dev/paused: "yes"}}}
  then: ["metadata.annotations[stead.dev/paused]: Invalid value: \"yes\": must be \"true\" to pause the rollout or \"false\" to resume it"]
- when: {spec: {updateStrategy: {type: OnDelete, rollingUpdate: null}, podManagementPolicy: Parallel}}
  then: []
- when: {metadata: {name: a-name-of-more-than-fifty-two-characters-as-upstream-breaks-on}}
  then: []
- when: [{op: remove, path: /spec/volumeClaimTemplates/0/spec/resources}, {op: replace, path: /spec/volumeClaimTemplates/0/spec/accessModes, value: []}]
  then:
  - "spec.volumeClaimTemplates[0].spec.accessModes: Required value: at least 1 access mode is required"
  - "spec.volumeClaimTemplates[0].spec.resources[storage]: Required value"
changed:
- when: {metadata: {annotations: {stead.dev/members: three}}}
  then: ["metadata.annotations[stead.dev/members]: Invalid value: \"three\": must be a replica count, such as \"3\", or a minimum, such as \"3+\""]
- given: {metadata: {annotations: {stead.dev/members: "3"}, labels: {app.kubernetes.io/name: kafka, app.kubernetes.io/instance: chart}}}
  when: {spec: {replicas: 4}}
  then: ["spec.replicas: Invalid value: 4: the application is configured for a replica count of 3: scale to 3 or 0, or change its configuration and then the annotation stead.dev/members"]
- given: {metadata: {annotations: {stead.dev/members: "3", stead.dev/template-revision: "1"}, labels: {app.kubernetes.io/name: redis, app.kubernetes.io/instance: db}}}
  when: {spec: {replicas: 5}}
  then: ["spec.replicas: Invalid value: 5: the database is configured for a replica count of 3: to change its members, run `stead new redis db -n default --replicas 5 --apply`"]
- given: {metadata: {annotations: {stead.dev/members: "3"}}}
  when: {metadata: {annotations: {stead.dev/members: "5"}}, spec: {replicas: 5}}
  then: []
- given: {metadata: {annotations: {stead.dev/members: 3+}}}
  when: {spec: {replicas: 5}}
  then: []
- given: {metadata: {annotations: {stead.dev/members: 3+}}}
  when: {spec: {replicas: 2}}
  then: ["spec.replicas: Invalid value: 2: the application is configured for a replica count of at least 3: scale to 3, more or 0, or remove members from it and then lower the annotation stead.dev/members"]
- when: {metadata: {annotations: {stead.dev/restart-on-change: "yes"}}}
  then: ["metadata.annotations[stead.dev/restart-on-change]: Invalid value: \"yes\": must be \"true\" to restart the pods when their configuration changes, or \"false\""]
- when: {metadata: {annotations: {stead.dev/partitions: voters=3}}}
  then: ["metadata.annotations[stead.dev/partitions]: Invalid value: \"voters=3\": must be \"voters=V,copies=C\" with two positive numbers"]
- when: {metadata: {annotations: {stead.dev/when-node-lost: rebuild}}}
  then: []
- when: {metadata: {annotations: {stead.dev/when-node-lost: Rebuild}}}
  then: ["metadata.annotations[stead.dev/when-node-lost]: Invalid value: \"Rebuild\": must be \"rebuild\" or \"promote\", or \"wait\" to let replicas wait for their node"]
- when: {metadata: {annotations: {stead.dev/when-node-lost: wait, stead.dev/max-standby-age: 5m}}}
  then: []
- when: {metadata: {annotations: {stead.dev/max-standby-age: "5"}}}
  then: ["metadata.annotations[stead.dev/max-standby-age]: Invalid value: \"5\": must be a positive duration, such as 5m"]
- when: {metadata: {annotations: {stead.dev/replication: "none"}}}
  then: []
- when: {metadata: {annotations: {stead.dev/replication: "failover=api, writes=two"}}}
  then: []
- when: {metadata: {annotations: {stead.dev/replication: "writes=two"}}}
  then: ["metadata.annotations[stead.dev/replication]: Invalid value: \"writes=two\": must be \"none\" or \"writes=W,failover=F\", where W is one, two, majority or all, and F is majority, api, any or manual"]
- when: {metadata: {annotations: {stead.dev/replication: "writes=one,writes=all,failover=any"}}}
  then: ["metadata.annotations[stead.dev/replication]: Invalid value: \"writes=one,writes=all,failover=any\": must be \"none\" or \"writes=W,failover=F\", where W is one, two, majority or all, and F is majority, api, any or manual"]
- when: {metadata: {annotations: {stead.dev/archive: "lag=2m,storage=external"}}}
  then: []
- when: {metadata: {annotations: {stead.dev/archive: "lag=2m,storage=volumes"}}}
  then: ["metadata.annotations[stead.dev/archive]: Invalid value: \"lag=2m,storage=volumes\": must be \"lag=DURATION,statefulset=NAME,storage=S\", where S is volumes or external; an external archive may omit the StatefulSet"]
- when: {metadata: {annotations: {stead.dev/archive: "lag=-1s,storage=external"}}}
  then: ["metadata.annotations[stead.dev/archive]: Invalid value: \"lag=-1s,storage=external\": must be \"lag=DURATION,statefulset=NAME,storage=S\", where S is volumes or external; an external archive may omit the StatefulSet"]
- when: {metadata: {annotations: {stead.dev/paused: "1"}}}
  then: ["metadata.annotations[stead.dev/paused]: Invalid value: \"1\": must be \"true\" to pause the rollout or \"false\" to resume it"]
- when: {spec: {selector: {matchLabels: {tier: db}}, template: {metadata: {labels: {tier: db}}}}}
  then: ["spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden; this one changes spec.selector"]
- when: {spec: {serviceName: other}}
  then: ["spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden; this one changes spec.serviceName: to make this change, delete the StatefulSet with --cascade=orphan, which keeps its pods and volumes, and apply it again"]
- when: {spec: {podManagementPolicy: Parallel}}
  then: ["spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden; this one changes spec.podManagementPolicy: to make this change, delete the StatefulSet with --cascade=orphan, which keeps its pods and volumes, and apply it again"]
- when: [{op: replace, path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage, value: 20Gi}]
  then: []
- when: [{op: replace, path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage, value: 5Gi}]
  then: []
- when: [{op: replace, path: /spec/volumeClaimTemplates/0/spec/accessModes, value: [ReadWriteMany]}]
  then: ["spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden; this one changes spec.volumeClaimTemplates[0].spec.accessModes: to make this change, delete the StatefulSet with --cascade=orphan, which keeps its pods and volumes, and apply it again"]
- when: [{op: add, path: /spec/volumeClaimTemplates/0/metadata/labels, value: {chart: db-2}}, {op: add, path: /spec/volumeClaimTemplates/0/spec/dataSource, value: {kind: PersistentVolumeClaim, name: old}}]
  then: ["spec: Forbidden: updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden; this one changes spec.volumeClaimTemplates[0].metadata.labels, spec.volumeClaimTemplates[0].spec.dataSource: to make this change, delete the StatefulSet with --cascade=orphan, which keeps its pods and volumes, and apply it again"]
- when: [{op: replace, path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage, value: 10240Mi}]
  then: []
- when:
    metadata: {labels: {team: a}}
    spec:
      replicas: 5
      ordinals: {start: 2}
      minReadySeconds: 3
      revisionHistoryLimit: 2
      persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete}
      updateStrategy: {type: OnDelete, rollingUpdate: null}
      template: {metadata: {annotations: {restarted: now}}}
  then: []
- when: {metadata: {name: other}}
  then: ["metadata.name: Invalid value: \"other\": field is immutable"]
reported:
- when: {status: {replicas: 3, readyReplicas: 2, availableReplicas: 2, currentReplicas: 1, updatedReplicas: 3, observedGeneration: 4}}
  then: []
- when: {status: {replicas: -1, readyReplicas: -1, currentReplicas: -1, updatedReplicas: -1, availableReplicas: -1, observedGeneration: -1, collisionCount: -1}}
  then:
  - "status.replicas: Invalid value: -1: must be greater than or equal to 0"
  - "status.readyReplicas: Invalid value: -1: must be greater than or equal to 0"
  - "status.currentReplicas: Invalid value: -1: must be greater than or equal to 0"
  - "status.updatedReplicas: Invalid value: -1: must be greater than or equal to 0"
  - "status.availableReplicas: Invalid value: -1: must be greater than or equal to 0"
  - "status.observedGeneration: Invalid value: -1: must be greater than or equal to 0"
  - "status.collisionCount: Invalid value: -1: must be greater than or equal to 0"
  - "status.collisionCount: Invalid value: -1: cannot be decremented"
- when: {status: {replicas: 1, readyReplicas: 2, currentReplicas: 3, updatedReplicas: 4, availableReplicas: 5}}
  then:
  - "status.readyReplicas: Invalid value: 2: cannot be greater than status.replicas"
  - "status.currentReplicas: Invalid value: 3: cannot be greater than status.replicas"
  - "status.updatedReplicas: Invalid value: 4: cannot be greater than status.replicas"
  - "status.availableReplicas: Invalid value: 5: cannot be greater than status.replicas"
  - "status.availableReplicas: Invalid value: 5: cannot be greater than status.readyReplicas"
- given: {status: {collisionCount: 2}}
  when: {status: {collisionCount: 1}}
  then: ["status.collisionCount: Invalid value: 1: cannot be decremented"]
warned:
- when: {metadata: {annotations: {stead.dev/pause: "true", stead.dev/paused: "true", stead.dev/move: "{}", stead.dev/last-backup: "{}", example.com/paused: "true"}}}
  then: ["metadata.annotations[stead.dev/pause]: unknown annotation; StatefulSets support only stead.dev/reserve-ordinals, stead.dev/paused, stead.dev/when-node-lost, stead.dev/max-standby-age, stead.dev/grow-up-to, stead.dev/restart-on-change, stead.dev/snapshot-before-update, stead.dev/connect, stead.dev/replication, stead.dev/partitions, stead.dev/archive"]
- when: {spec: {revisionHistoryLimit: -1}}
  then: ["spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended"]
- when: {spec: {template: {spec: {terminationGracePeriodSeconds: -1}}}}
  then: ["spec.template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"]
- when: {spec: {template: {spec: {hostUsers: false}}}}
  then: []
- when: {metadata: {name: abcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghi}, spec: {replicas: 10}}
  then: []
- when: {metadata: {name: abcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghi}, spec: {replicas: 11}}
  then: ["metadata.name: pod abcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghi-10 cannot be created: its name has 64 characters and the limit is 63; use a shorter StatefulSet name"]
- when: {}
  then: []
