plural: pods
made:
- when: [{op: add, path: /spec/containers/0/resources, value: {limits: {hugepages-2Mi: 3Mi, hugepages-0: "0"}}}]
  then:
  - "spec.containers[0].resources.limits[hugepages-0]: Invalid value: \"0\": 0 is not positive integer multiple of hugepages-0"
  - "spec.containers[0].resources.limits[hugepages-2Mi]: Invalid value: \"3Mi\": 3Mi is not positive integer multiple of hugepages-2Mi"
  - "spec.containers[0].resources.requests[hugepages-0]: Invalid value: \"0\": 0 is not positive integer multiple of hugepages-0"
  - "spec.containers[0].resources.requests[hugepages-2Mi]: Invalid value: \"3Mi\": 3Mi is not positive integer multiple of hugepages-2Mi"
  - "spec.containers[0].resources: Forbidden: HugePages require cpu or memory"
- when: {spec: {resources: {limits: {cpu: 1, hugepages-2Mi: 6Mi}}, containers: [{name: c, image: x, resources: {limits: {cpu: 1, hugepages-2Mi: 4Mi}}}]}}
  then: []
- when: {spec: {resources: {limits: {cpu: 1, hugepages-2Mi: 2Mi}}, containers: [{name: c, image: x, resources: {limits: {cpu: 1, hugepages-2Mi: 4Mi}}}]}}
  then:
  - "spec.resources.requests[hugepages-2Mi]: Invalid value: \"2Mi\": must be greater than or equal to aggregate container requests of 4Mi"
  - "spec.resources.limits[hugepages-2Mi]: Invalid value: \"2Mi\": must be greater than or equal to aggregate container limits of 4Mi"
  - "spec.resources.containers[0][hugepages-2Mi].limits: Invalid value: \"4Mi\": must be less than or equal to pod limits of 2Mi"
- when: {spec: {os: {name: plan9}, schedulingGates: [{name: a.b/c}, {name: a.b/c}]}}
  then:
  - "spec.os: Unsupported value: \"plan9\": supported values: \"linux\", \"windows\""
  - "spec.schedulingGates[1]: Duplicate value: \"a.b/c\""
- when: {metadata: {finalizers: [foo, example.com/bar]}}
  then: ["metadata.finalizers[0]: Invalid value: \"foo\": name is neither a standard finalizer name nor is it fully qualified"]
- when: {spec: {containers: [{name: a, image: x, restartPolicy: Sometimes, resources: {limits: {example.com/gpu: 1.5}}}]}}
  then:
  - "spec.containers[0].resources.limits[example.com/gpu]: Invalid value: \"1500m\": must be an integer"
  - "spec.containers[0].resources.requests[example.com/gpu]: Invalid value: \"1500m\": must be an integer"
  - "spec.containers[0].restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"Never\", \"OnFailure\""
- when:
    spec:
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, minDomains: 2, matchLabelKeys: [app]}
      - {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: ScheduleAnyway, nodeTaintsPolicy: Maybe, labelSelector: {matchLabels: {app: a}}, matchLabelKeys: [app, pod-template-hash]}
      affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, namespaces: [a.b], labelSelector: {}, matchLabelKeys: [a], mismatchLabelKeys: [a, b]}]}}
  then:
  - "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].namespaces[0]: Invalid value: \"a.b\": must not contain dots"
  - "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].matchLabelKeys[0]: Invalid value: \"a\": exists in both matchLabelKeys and mismatchLabelKeys"
  - "spec.topologySpreadConstraints[0].minDomains: Invalid value: 2: can only use minDomains if whenUnsatisfiable=DoNotSchedule, not ScheduleAnyway"
  - "spec.topologySpreadConstraints[0].matchLabelKeys: Forbidden: must not be specified when labelSelector is not set"
  - "spec.topologySpreadConstraints[1].{topologyKey, whenUnsatisfiable}: Duplicate value: \"{zone, ScheduleAnyway}\""
  - "spec.topologySpreadConstraints[1].nodeTaintsPolicy: Unsupported value: \"Maybe\": supported values: \"Honor\", \"Ignore\""
  - "spec.topologySpreadConstraints[1].matchLabelKeys[0]: Invalid value: \"app\": exists in both matchLabelKeys and labelSelector"
- when: {spec: {containers: []}}
  then: ["spec.containers: Required value"]
- when: {spec: {containers: [{}], volumes: null, initContainers: null}}
  then:
  - "spec.containers[0].name: Required value"
  - "spec.containers[0].image: Required value"
- when: {spec: {containers: [{name: a, image: x}, {name: a, image: x}], initContainers: [{name: a, image: x}]}}
  then:
  - "spec.containers[1].name: Duplicate value: \"a\""
  - "spec.initContainers[0].name: Duplicate value: \"a\""
- when: {spec: {initContainers: [{name: i, image: x, readinessProbe: {tcpSocket: {port: 1}}}]}}
  then: ["spec.initContainers[0].readinessProbe: Forbidden: may not be set for init containers without restartPolicy=Always"]
- when: {spec: {initContainers: [{name: i, image: x, restartPolicy: Always, readinessProbe: {tcpSocket: {port: 1}}}]}}
  then: []
- when: {spec: {initContainers: [{name: i, image: x, restartPolicy: OnFailure}, {name: j, image: x, restartPolicy: Sometimes}]}}
  then: ["spec.initContainers[1].restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"Never\", \"OnFailure\""]
- when: {spec: {restartPolicy: Sometimes, dnsPolicy: Mine}}
  then:
  - "spec.restartPolicy: Unsupported value: \"Sometimes\": supported values: \"Always\", \"OnFailure\", \"Never\""
  - "spec.dnsPolicy: Unsupported value: \"Mine\": supported values: \"ClusterFirstWithHostNet\", \"ClusterFirst\", \"Default\", \"None\""
- when: {spec: {activeDeadlineSeconds: 0, hostname: a.b, subdomain: A}}
  then:
  - "spec.activeDeadlineSeconds: Invalid value: 0: must be between 1 and 2147483647, inclusive"
  - "spec.hostname: Invalid value: \"a.b\": must not contain dots"
  - "spec.subdomain: Invalid value: \"A\": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
- when: [{op: add, path: /spec/containers/0/ports, value: [{name: a, containerPort: 80}, {name: a, containerPort: 0}, {containerPort: 70000, protocol: ICMP}]}]
  then:
  - "spec.containers[0].ports[1].name: Duplicate value: \"a\""
  - "spec.containers[0].ports[1].containerPort: Required value"
  - "spec.containers[0].ports[2].containerPort: Invalid value: 70000: must be between 1 and 65535, inclusive"
  - "spec.containers[0].ports[2].protocol: Unsupported value: \"ICMP\": supported values: \"SCTP\", \"TCP\", \"UDP\""
- when: [{op: add, path: /spec/containers/0/imagePullPolicy, value: Maybe}, {op: replace, path: /spec/containers/0/image, value: " nginx"}]
  then:
  - "spec.containers[0].imagePullPolicy: Unsupported value: \"Maybe\": supported values: \"Always\", \"IfNotPresent\", \"Never\""
  - "spec.containers[0].image: Invalid value: \" nginx\": must not have leading or trailing whitespace"
- when: [{op: add, path: /spec/containers/0/env, value: [{name: A=B, value: x}, {value: x}, {name: C, value: x, valueFrom: {fieldRef: {fieldPath: metadata.name}}}, {name: D, valueFrom: {}}, {name: E, valueFrom: {fieldRef: {fieldPath: spec.replicas}}}, {name: F, valueFrom: {secretKeyRef: {name: s}}}, {name: G, valueFrom: {fieldRef: {fieldPath: "metadata.labels['app']"}}}, {name: H, valueFrom: {fieldRef: {fieldPath: metadata.labels}}}]}]
  then:
  - "spec.containers[0].env[0].name: Invalid value: \"A=B\": a valid environment variable name must consist only of printable ASCII characters other than '='"
  - "spec.containers[0].env[1].name: Required value"
  - "spec.containers[0].env[2].valueFrom: Invalid value: \"\": may not be specified when `value` is not empty"
  - "spec.containers[0].env[3].valueFrom: Invalid value: \"\": must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
  - "spec.containers[0].env[4].valueFrom.fieldRef.fieldPath: Invalid value: \"spec.replicas\": error converting fieldPath: field label not supported: spec.replicas"
  - "spec.containers[0].env[5].valueFrom.secretKeyRef.key: Required value"
  - "spec.containers[0].env[7].valueFrom.fieldRef.fieldPath: Unsupported value: \"metadata.labels\": supported values: \"metadata.name\", \"metadata.namespace\", \"metadata.uid\", \"spec.nodeName\", \"spec.serviceAccountName\", \"status.hostIP\", \"status.hostIPs\", \"status.podIP\", \"status.podIPs\""
- when: [{op: add, path: /spec/containers/0/env, value: [{name: A, valueFrom: {resourceFieldRef: {resource: limits.gpu}}}, {name: B, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1Mi}}}]}]
  then:
  - "spec.containers[0].env[0].valueFrom.resourceFieldRef.resource: Unsupported value: \"limits.gpu\": supported values: \"limits.cpu\", \"limits.ephemeral-storage\", \"limits.memory\", \"requests.cpu\", \"requests.ephemeral-storage\", \"requests.memory\""
  - "spec.containers[0].env[1].valueFrom.resourceFieldRef.divisor: Invalid value: \"limits.cpu\": only divisor's values 1m and 1 are supported with the cpu resource"
- when: [{op: add, path: /spec/containers/0/envFrom, value: [{}, {secretRef: {}}, {configMapRef: {name: a}, secretRef: {name: b}}]}]
  then:
  - "spec.containers[0].envFrom: Invalid value: \"\": must specify one of: `configMapRef` or `secretRef`"
  - "spec.containers[0].envFrom[1].secretRef.name: Required value"
  - "spec.containers[0].envFrom: Invalid value: \"\": may not have more than one field specified at a time"
- when: [{op: add, path: /spec/containers/0/volumeMounts, value: [{name: nowhere, mountPath: /a}, {name: scratch}, {name: scratch, mountPath: /a, subPath: ../b}, {name: scratch, mountPath: /c, subPath: /d}]}]
  then:
  - "spec.containers[0].volumeMounts[0].name: Not found: \"nowhere\""
  - "spec.containers[0].volumeMounts[1].mountPath: Required value"
  - "spec.containers[0].volumeMounts[2].mountPath: Invalid value: \"/a\": must be unique"
  - "spec.containers[0].volumeMounts[2].subPath: Invalid value: \"../b\": must not contain '..'"
  - "spec.containers[0].volumeMounts[3].subPath: Invalid value: \"/d\": must be a relative path"
- when: [{op: add, path: /spec/containers/0/resources, value: {requests: {cpu: 2, memory: -1, disk: 1, example.com/gpu: 1}, limits: {cpu: 1, hugepages-2Mi: much}}}]
  then:
  - "spec.containers[0].resources.limits[hugepages-2Mi]: Invalid value: \"much\": must be a quantity: a number, or one with a suffix (e.g. 500m, 1.5Gi)"
  - "spec.containers[0].resources.requests[disk]: Invalid value: \"disk\": must be a standard resource type or fully qualified"
  - "spec.containers[0].resources.requests[disk]: Invalid value: \"disk\": must be a standard resource for containers"
  # Requests are filled in from limits.
  - "spec.containers[0].resources.requests[hugepages-2Mi]: Invalid value: \"much\": must be a quantity: a number, or one with a suffix (e.g. 500m, 1.5Gi)"
  - "spec.containers[0].resources.requests[memory]: Invalid value: \"-1\": must be greater than or equal to 0"
  - "spec.containers[0].resources.requests: Invalid value: \"2\": must be less than or equal to cpu limit of 1"
  - "spec.containers[0].resources.limits: Required value: Limit must be set for non overcommitable resources"
- when: [{op: add, path: /spec/containers/0/livenessProbe, value: {successThreshold: 2, periodSeconds: -1, exec: {command: []}, tcpSocket: {port: http}}}, {op: add, path: /spec/containers/0/readinessProbe, value: {terminationGracePeriodSeconds: 3, httpGet: {port: "", scheme: GOPHER}}}, {op: add, path: /spec/containers/0/startupProbe, value: {}}]
  then:
  - "spec.containers[0].livenessProbe.tcpSocket: Forbidden: may not specify more than 1 handler type"
  - "spec.containers[0].livenessProbe.exec.command: Required value"
  - "spec.containers[0].livenessProbe.periodSeconds: Invalid value: -1: must be greater than or equal to 0"
  - "spec.containers[0].livenessProbe.successThreshold: Invalid value: 2: must be 1"
  - "spec.containers[0].readinessProbe.httpGet.port: Invalid value: \"\": must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-); must contain at least one letter (a-z)"
  - "spec.containers[0].readinessProbe.httpGet.scheme: Unsupported value: \"GOPHER\": supported values: \"HTTP\", \"HTTPS\""
  - "spec.containers[0].readinessProbe.terminationGracePeriodSeconds: Invalid value: 3: must not be set for readinessProbes"
  - "spec.containers[0].startupProbe: Required value: must specify a handler type"
- when: [{op: add, path: /spec/containers/0/lifecycle, value: {preStop: {sleep: {seconds: 60}}, postStart: {}}}]
  then:
  - "spec.containers[0].lifecycle.postStart: Required value: must specify a handler type"
  - "spec.containers[0].lifecycle.preStop.sleep: Invalid value: 60: must be non-negative and less than terminationGracePeriodSeconds (30)"
- when: [{op: add, path: /spec/containers/0/securityContext, value: {privileged: true, allowPrivilegeEscalation: false, runAsUser: -1, seccompProfile: {type: Localhost}}}]
  then:
  - "spec.containers[0].securityContext.runAsUser: Invalid value: -1: must be between 0 and 2147483647, inclusive"
  - "spec.containers[0].securityContext: Invalid value: {\"allowPrivilegeEscalation\":false,\"privileged\":true,\"runAsUser\":-1,\"seccompProfile\":{\"type\":\"Localhost\"}}: cannot set `allowPrivilegeEscalation` to false and `privileged` to true"
  - "spec.containers[0].securityContext.seccompProfile.localhostProfile: Required value: must be set when seccomp type is Localhost"
- when:
    spec:
      containers: [{name: a, image: x}]
      volumes:
      - {name: a, emptyDir: {}, hostPath: {path: /}}
      - {name: b}
      - {name: b}
      - {emptyDir: {}}
      - {name: B, emptyDir: {}}
      - {name: c, persistentVolumeClaim: {}}
      - {name: d, secret: {}}
      - {name: e, configMap: {name: c, defaultMode: 512, items: [{key: k, path: ../x}, {path: ..x}]}}
      - {name: f, hostPath: {path: /a/../b, type: Anything}}
      - {name: g, downwardAPI: {items: [{path: a}]}}
      - {name: h, projected: {sources: [{}, {secret: {}}]}}
      - name: i
        projected:
          sources:
          - serviceAccountToken: {path: t, expirationSeconds: 5}
          - serviceAccountToken: {path: t, expirationSeconds: 4294967297}
          - configMap: {name: c, items: [{key: k, path: f}]}
          - secret: {name: s, items: [{key: k, path: f}]}
  then:
  - "spec.volumes[0].hostPath: Forbidden: may not specify more than 1 volume type"
  - "spec.volumes[2].name: Duplicate value: \"b\""
  - "spec.volumes[3].name: Required value"
  - "spec.volumes[4].name: Invalid value: \"B\": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')"
  - "spec.volumes[5].persistentVolumeClaim.claimName: Required value"
  - "spec.volumes[6].secret.secretName: Required value"
  - "spec.volumes[7].configMap.defaultMode: Invalid value: 512: must be a number between 0 and 0777 (octal), both inclusive"
  - "spec.volumes[7].configMap.items[0].path: Invalid value: \"../x\": must not contain '..'"
  - "spec.volumes[7].configMap.items[1].key: Required value"
  - "spec.volumes[7].configMap.items[1].path: Invalid value: \"..x\": must not start with '..'"
  - "spec.volumes[8].hostPath.path: Invalid value: \"/a/../b\": must not contain '..'"
  - "spec.volumes[8].hostPath.type: Unsupported value: \"Anything\": supported values: \"\", \"BlockDevice\", \"CharDevice\", \"Directory\", \"DirectoryOrCreate\", \"File\", \"FileOrCreate\", \"Socket\""
  - "spec.volumes[9].downwardAPI.items[0]: Required value: one of fieldRef and resourceFieldRef is required"
  - "spec.volumes[10].projected.sources[0]: Required value: must specify a volume type"
  - "spec.volumes[10].projected.sources[1].secret.name: Required value"
  - "spec.volumes[11].projected.sources[0].serviceAccountToken.expirationSeconds: Invalid value: 5: may not specify a duration less than 10 minutes"
  - "spec.volumes[11].projected.sources[1].serviceAccountToken.expirationSeconds: Invalid value: 4294967297: may not specify a duration larger than 2^32 seconds"
  - "spec.volumes[11].projected: Invalid value: \"f\": conflicting duplicate paths"
- when:
    metadata: {name: abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv.abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv.abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv.abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv}
    spec:
      volumes:
      - {name: abcdefghijklmnopqrstuvwxyz, ephemeral: {}}
      - {name: b, ephemeral: {volumeClaimTemplate: {metadata: {name: b, labels: {app: "-"}}, spec: {}}}}
      - {name: c, image: {pullPolicy: Maybe}}
      - {name: scratch, emptyDir: {}}
  then:
  - "spec.volumes[0].ephemeral.volumeClaimTemplate: Required value"
  - "spec.volumes[1].ephemeral.volumeClaimTemplate.metadata.labels: Invalid value: \"-\": a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')"
  - "spec.volumes[1].ephemeral.volumeClaimTemplate.metadata.name: Forbidden: cannot be set"
  - "spec.volumes[1].ephemeral.volumeClaimTemplate.spec.accessModes: Required value: at least 1 access mode is required"
  - "spec.volumes[1].ephemeral.volumeClaimTemplate.spec.resources[storage]: Required value"
  - "spec.volumes[2].image.reference: Required value"
  - "spec.volumes[2].image.pullPolicy: Unsupported value: \"Maybe\": supported values: \"Always\", \"IfNotPresent\", \"Never\""
  - "spec.volumes[0].name: Invalid value: \"abcdefghijklmnopqrstuvwxyz\": PVC name \"abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv.abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv.abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv.abcdefghijklmnopqrstuvwxyz0123456789abcdefghijklmnopqrstuv-abcdefghijklmnopqrstuvwxyz\": must be no more than 253 characters"
- when: {spec: {volumes: [{name: a, ephemeral: {volumeClaimTemplate: {metadata: {labels: {app: web}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}, {name: b, image: {reference: data}}, {name: scratch, emptyDir: {}}]}}
  then: []
- when:
    spec:
      hostNetwork: true
      hostnameOverride: abcdefghijklmnopqrstuvwxyzabcdefghijklmnopqrstuvwxyzabcdefghijklm
      resources: {limits: {cpu: "1"}, requests: {cpu: 100m, memory: 1Gi, example.com/gpu: 1}}
      volumes: [{name: own, emptyDir: {}}, {name: host, hostPath: {path: /}}]
      containers:
      - name: a
        image: x
        restartPolicyRules: [{action: Stop}, {action: Restart, exitCodes: {operator: Is}}]
        resources: {limits: {cpu: "2"}}
        volumeMounts: [{name: own, mountPath: /own, recursiveReadOnly: Enabled}, {name: host, mountPath: /host, readOnly: true, mountPropagation: HostToContainer, recursiveReadOnly: IfPossible}]
        env:
        - {name: A, valueFrom: {fileKeyRef: {volumeName: host, path: ../a, key: A}}}
        - {name: B, valueFrom: {fileKeyRef: {volumeName: other, path: a}}}
        - {name: C, valueFrom: {fileKeyRef: {volumeName: own, path: a, key: C}}}
  then:
  - "spec.containers[0].env[0].valueFrom.fileKeyRef.path: Invalid value: \"../a\": must not contain '..'"
  - "spec.containers[0].env[1].valueFrom.fileKeyRef.key: Required value"
  - "spec.containers[0].volumeMounts[0].recursiveReadOnly: Forbidden: may only be specified when readOnly is true"
  - "spec.containers[0].volumeMounts[1].recursiveReadOnly: Forbidden: may only be specified when mountPropagation is None or not specified"
  - "spec.containers[0].restartPolicy: Required value: must specify restartPolicy when restart rules are used"
  - "spec.containers[0].restartPolicyRules[0].action: Unsupported value: \"Stop\": supported values: \"Restart\", \"RestartAllContainers\""
  - "spec.containers[0].restartPolicyRules[0].exitCodes: Required value: must be specified"
  - "spec.containers[0].restartPolicyRules[1].exitCodes.operator: Unsupported value: \"Is\": supported values: \"In\", \"NotIn\""
  - "spec.resources.requests[example.com/gpu]: Unsupported value: \"example.com/gpu\": supported values: \"cpu\", \"hugepages-\", \"memory\""
  - "spec.resources.limits: Required value: Limit must be set for non overcommitable resources"
  - "spec.resources.requests[cpu]: Invalid value: \"100m\": must be greater than or equal to aggregate container requests of 2"
  - "spec.resources.containers[0][cpu].limits: Invalid value: \"2\": must be less than or equal to pod limits of 1"
  - "spec.containers[0].env[0].valueFrom.fileKeyRef.volumeName: Invalid value: \"host\": referenced volume must be of type emptyDir"
  - "spec.containers[0].env[1].valueFrom.fileKeyRef.volumeName: Not found: \"other\""
  - "spec.hostnameOverride: Forbidden: may not be specified when hostNetwork is true"
  - "spec.hostnameOverride: Too long: may not be more than 64 bytes"
- when: {spec: {hostIPC: true, securityContext: {sysctls: [{name: net/../kernel/core_pattern, value: x}, {name: kernel.shmmax, value: "1"}, {value: x}, {name: net.core.somaxconn}, {name: net.core.somaxconn}]}}}
  then:
  - "spec.securityContext.sysctls[0].name: Invalid value: \"net/../kernel/core_pattern\": must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
  - "spec.securityContext.sysctls[1].name: Invalid value: \"kernel.shmmax\": may not be specified when 'hostIPC' is true"
  - "spec.securityContext.sysctls[2].name: Required value"
  - "spec.securityContext.sysctls[4].name: Duplicate value: \"net.core.somaxconn\""
- when:
    spec:
      containers: [{name: a, image: x, volumeDevices: [{name: disk, devicePath: /dev/../data/disk}]}]
      volumes:
      - {name: disk, persistentVolumeClaim: {claimName: disk}}
      - {name: token, projected: {sources: [{serviceAccountToken: {path: ../token}}, {serviceAccountToken: {path: ..token}}]}}
  then:
  - "spec.volumes[1].projected.sources[0].serviceAccountToken.path: Invalid value: \"../token\": must not contain '..'"
  - "spec.volumes[1].projected.sources[1].serviceAccountToken.path: Invalid value: \"..token\": must not start with '..'"
  - "spec.containers[0].volumeDevices[0].devicePath: Invalid value: \"/dev/../data/disk\": can not contain backsteps ('..')"
- when: [{op: add, path: /spec/containers/0/lifecycle, value: {stopSignal: SIGUSR1}}]
  then: ["spec.containers[0].lifecycle.stopSignal: Forbidden: may not be set for containers with empty `spec.os.name`"]
- when: [{op: add, path: /spec/os, value: {name: linux}}, {op: add, path: /spec/containers/0/lifecycle, value: {stopSignal: SIGRTMIN+3}}]
  then: []
- when: [{op: add, path: /spec/os, value: {name: windows}}, {op: add, path: /spec/containers/0/lifecycle, value: {stopSignal: SIGUSR1}}]
  then: ["spec.containers[0].lifecycle.stopSignal: Unsupported value: \"SIGUSR1\": supported values: \"SIGKILL\", \"SIGTERM\""]
- when: {spec: {tolerations: [{}, {key: a, operator: Exists, value: x}, {key: a, effect: Never, tolerationSeconds: 5}]}}
  then:
  - "spec.tolerations[0].operator: Invalid value: \"\": operator must be Exists when `key` is empty, which means \"match all values and all keys\""
  - "spec.tolerations[1].operator: Invalid value: \"x\": value must be empty when `operator` is 'Exists'"
  - "spec.tolerations[2].effect: Invalid value: \"Never\": effect must be 'NoExecute' when `tolerationSeconds` is set"
  - "spec.tolerations[2].effect: Unsupported value: \"Never\": supported values: \"NoSchedule\", \"PreferNoSchedule\", \"NoExecute\""
- when: {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In}, {key: zone, operator: Near}]}]}}}}}
  then:
  - "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].values: Required value: must be specified when `operator` is 'In' or 'NotIn'"
  - "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[1].operator: Invalid value: \"Near\": not a valid selector operator"
- when: {spec: {dnsPolicy: None}}
  then: ["spec.dnsConfig: Required value: must provide `dnsConfig` when `dnsPolicy` is None"]
- when: {spec: {dnsConfig: {nameservers: [nowhere, 1.1.1.1, 1.1.1.1, 1.1.1.1], searches: [_tcp.example.com, "."]}}}
  then:
  - "spec.dnsConfig.nameservers: Invalid value: [\"nowhere\",\"1.1.1.1\",\"1.1.1.1\",\"1.1.1.1\"]: must not have more than 3 nameservers"
  - "spec.dnsConfig.nameservers[0]: Invalid value: \"nowhere\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
- when: {metadata: {labels: {"a b": c}, annotations: {"": x}, finalizers: [no/such/thing]}}
  then:
  - "metadata.labels: Invalid value: \"a b\": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
  - "metadata.annotations: Invalid value: \"\": name part must be non-empty; name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
  - "metadata.finalizers: Invalid value: \"no/such/thing\": a qualified name must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
- when: {spec: {hostUsers: false, hostPID: true, volumes: [{name: v, persistentVolumeClaim: {claimName: v}}], containers: [{name: c, image: x, volumeDevices: [{name: v, devicePath: /dev/v}]}]}}
  then: ["spec.HostPID: Forbidden: when `hostUsers` is false", "spec.containers[0].volumeDevices: Forbidden: when `hostUsers` is false"]
- when: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: strict}}, spec: {securityContext: {appArmorProfile: {type: Localhost, localhostProfile: " p"}}}}
  then:
  - 'spec.securityContext.appArmorProfile.localhostProfile: Invalid value: " p": must not be padded with whitespace'
  - 'metadata.annotations[container.apparmor.security.beta.kubernetes.io/c]: Invalid value: "strict": invalid AppArmor profile name: "strict"'
changed:
- given: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/a: runtime/default}}}
  when: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/a: unconfined, container.apparmor.security.beta.kubernetes.io/b: unconfined}}}
  then:
  - "metadata.annotations[container.apparmor.security.beta.kubernetes.io/a]: Forbidden: may not remove or update AppArmor annotations"
  - "metadata.annotations[container.apparmor.security.beta.kubernetes.io/b]: Forbidden: may not add AppArmor annotations"
- when: [{op: replace, path: /spec/containers/0/image, value: "nginx:1.28"}]
  then: []
- when: {spec: {activeDeadlineSeconds: 60}}
  then: []
- given: {spec: {activeDeadlineSeconds: 60}}
  when: {spec: {activeDeadlineSeconds: 90}}
  then: ["spec.activeDeadlineSeconds: Invalid value: 90: must be less than or equal to previous value"]
- when: [{op: replace, path: /spec/containers/0/env/0/value, value: slow}]
  then: ["spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative); this one changes spec.containers"]
- when: {spec: {nodeName: n1, hostname: other}}
  then: ["spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative); this one changes spec.hostname, spec.nodeName"]
- when: [{op: add, path: /spec/containers/-, value: {name: more, image: x}}]
  then: ["spec.containers: Forbidden: pod updates may not add or remove containers"]
- when: [{op: remove, path: /spec/tolerations/0}]
  then: []
- given: {spec: {tolerations: [{key: a, operator: Exists, effect: NoExecute, tolerationSeconds: 9}]}}
  when: {spec: {tolerations: [{key: a, operator: Exists, effect: NoExecute, tolerationSeconds: 5}, {key: b, operator: Exists}]}}
  then: []
- given: {spec: {tolerations: [{key: a, operator: Exists, effect: NoExecute}]}}
  when: {spec: {tolerations: [{key: b, operator: Exists}]}}
  then: ["spec.tolerations: Forbidden: existing toleration can not be modified except its tolerationSeconds"]
- given: {spec: {nodeSelector: {a: b}}}
  when: {spec: {nodeSelector: {c: d}, affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]}}}}}
  then: ["spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative); this one changes spec.affinity, spec.nodeSelector"]
- given: {spec: {schedulingGates: [{name: a.b/c}], nodeSelector: {a: b}}}
  when: {spec: {schedulingGates: [], nodeSelector: {c: d}, affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}]}}}}}
  then: []
- given: {spec: {schedulingGates: [{name: a.b/c}], nodeSelector: {a: b}}}
  when: {spec: {nodeSelector: {a: c}, affinity: {podAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone}}]}}}}
  then:
  - "spec.nodeSelector: Invalid value: {\"a\":\"c\"}: only additions to spec.nodeSelector are allowed (no mutations or deletions)"
  - "spec: Forbidden: pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative); this one changes spec.affinity"
- given: {spec: {schedulingGates: [{name: a.b/c}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}]}]}}}}}
  when: {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}, {key: disk, operator: Exists}], matchFields: [{key: metadata.name, operator: In, values: [n1]}]}]}, preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: disk, operator: Exists}]}}]}}}}
  then: []
- given: {spec: {schedulingGates: [{name: a.b/c}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}]}, {}]}}}}}
  when: {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: disk, operator: Exists}]}, {matchExpressions: [{key: disk, operator: Exists}]}]}}}}}
  then:
  - "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0]: Invalid value: {\"matchExpressions\":[{\"key\":\"disk\",\"operator\":\"Exists\"}]}: only additions are allowed (no mutations or deletions)"
  - "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[1]: Invalid value: {\"matchExpressions\":[{\"key\":\"disk\",\"operator\":\"Exists\"}]}: only additions are allowed (no mutations or deletions)"
- given: {spec: {schedulingGates: [{name: a.b/c}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: zone, operator: In, values: [a]}]}]}}}}}
  when: {spec: {affinity: null}}
  then: ["spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms: Invalid value: []: no additions/deletions to non-empty NodeSelectorTerms list are allowed"]
- given: {metadata: {deletionTimestamp: "2026-01-01T00:00:00Z", finalizers: [a.b/c]}}
  when: {metadata: {finalizers: [a.b/c, d.e/f]}}
  then: ["metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, found new finalizers [\"d.e/f\"]"]
warned:
- when: {spec: {securityContext: {appArmorProfile: {type: Unconfined}}, containers: [{name: c, image: x, securityContext: {appArmorProfile: {type: RuntimeDefault}}}]}}
  then: []
- when: {spec: {hostUsers: false, containers: [{name: c, image: x, securityContext: {procMount: Unmasked}}]}}
  then: []
- when: {}
  then: []
- when:
    metadata:
      annotations:
        scheduler.alpha.kubernetes.io/critical-pod: ""
        seccomp.security.alpha.kubernetes.io/pod: runtime/default
        container.seccomp.security.alpha.kubernetes.io/a: runtime/default
        container.seccomp.security.alpha.kubernetes.io/b: runtime/default
    spec:
      containers:
      - {name: a, image: x, securityContext: {seccompProfile: {type: RuntimeDefault}}}
      - {name: b, image: x}
  then:
  - "metadata.annotations[container.seccomp.security.alpha.kubernetes.io/b]: non-functional in v1.27+; use the \"seccompProfile\" field instead"
  - "metadata.annotations[scheduler.alpha.kubernetes.io/critical-pod]: non-functional in v1.16+; use the \"priorityClassName\" field instead"
  - "metadata.annotations[seccomp.security.alpha.kubernetes.io/pod]: non-functional in v1.27+; use the \"seccompProfile\" field instead"
- when:
    spec:
      hostnameOverride: db
      resources: {limits: {cpu: "1"}}
      containers:
      - {name: a, image: x, restartPolicy: Never, env: [{name: A, value: "1"}, {name: A, value: "$(A)2"}, {name: A, value: "3"}], ports: [{containerPort: 80}]}
      - {name: b, image: x, resources: {limits: {memory: 100m}}, ports: [{containerPort: 80}, {containerPort: 80, protocol: UDP}], env: [{name: B, valueFrom: {fileKeyRef: {volumeName: v, path: p, key: k}}}]}
  then:
  - "spec.containers[0].env[2]: hides previous definition of \"A\", which may be dropped when using apply"
  - "spec.containers[1].ports[0]: duplicate port definition with spec.containers[0].ports[0]"
  - "spec.containers[1].resources.limits[memory]: fractional byte value \"100m\" is invalid, must be an integer"
  - "spec.containers[1].resources.requests[memory]: fractional byte value \"100m\" is invalid, must be an integer"
- when:
    spec:
      hostPID: true
      setHostnameAsFQDN: true
      affinity: {podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: []}}
      volumes: [{name: a, fc: {wwids: [w]}}, {name: b, projected: {sources: [{serviceAccountToken: {path: t}}, {clusterTrustBundle: {path: t}}]}}]
      containers: [{name: c, image: x, ports: [{containerPort: 80, hostPort: 80}], livenessProbe: {grpc: {port: 1}}, securityContext: {procMount: Unmasked}}]
  then:
  - "spec.volumes[0].fc: stead does not act on this field yet"
  - "spec.volumes[1].projected.sources[1].clusterTrustBundle: stead does not act on this field yet"
  - "spec.containers[0].securityContext.procMount: ignored unless `hostUsers` is false"
- when: {spec: {hostNetwork: true, schedulingGates: [{name: example.com/later}], ephemeralContainers: [{name: look, image: x}]}}
  then: []
- when:
    spec:
      volumes:
      - {name: a, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], volumeAttributesClassName: fast, resources: {requests: {storage: 1Gi}}}}}}
      - {name: b, image: {reference: data}}
      containers:
      - name: c
        image: x
        restartPolicy: Never
        restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [3]}}, {action: RestartAllContainers, exitCodes: {operator: In, values: [4]}}]
        volumeMounts: [{name: a, mountPath: /a, readOnly: true, recursiveReadOnly: Enabled}, {name: b, mountPath: /b, mountPropagation: HostToContainer}]
  then:
  - "spec.volumes[0].ephemeral.volumeClaimTemplate.spec.volumeAttributesClassName: stead does not act on this field yet"
- when:
    spec:
      runtimeClassName: gvisor
      overhead: {cpu: 250m}
      topologySpreadConstraints: [{maxSkew: 1, topologyKey: failure-domain.beta.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}, {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule}]
      affinity:
        podAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: zone, labelSelector: {}}]}
        podAntiAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, podAffinityTerm: {topologyKey: zone}}]}
  then:
  - "spec.topologySpreadConstraints[0].topologyKey: failure-domain.beta.kubernetes.io/zone is deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"
  - "spec.topologySpreadConstraints[1].labelSelector: a null labelSelector results in matching no pod"
  - "spec.affinity.podAntiAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].podAffinityTerm.labelSelector: a null labelSelector results in matching no pod"
- when:
    spec:
      hostAliases: [{ip: 10.0.0.1, hostnames: [a]}, {ip: 10.0.0.1, hostnames: [b]}]
      imagePullSecrets: [{name: a}, {name: a}, {}]
      nodeSelector: {beta.kubernetes.io/os: linux, kubernetes.io/arch: amd64}
      affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: beta.kubernetes.io/arch, operator: Exists}]}]}, preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {matchExpressions: [{key: failure-domain.beta.kubernetes.io/zone, operator: Exists}]}}]}}
  then:
  - "spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead"
  - "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].key: beta.kubernetes.io/arch is deprecated since v1.14; use \"kubernetes.io/arch\" instead"
  - "spec.affinity.nodeAffinity.preferredDuringSchedulingIgnoredDuringExecution[0].preference.matchExpressions[0].key: failure-domain.beta.kubernetes.io/zone is deprecated since v1.17; use \"topology.kubernetes.io/zone\" instead"
  - "spec.hostAliases[1].ip: duplicate ip \"10.0.0.1\""
  - "spec.imagePullSecrets[1].name: duplicate name \"a\""
  - "spec.imagePullSecrets[2].name: invalid empty name \"\""
reported:
- when: {status: {nominatedNodeName: "N", podIPs: [{ip: 10.42.0.5}, {ip: here}], conditions: [{type: "a b", status: "True"}]}}
  then:
  - "status.nominatedNodeName: Invalid value: \"N\": a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
  - "status.podIPs[1]: Invalid value: \"here\": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)"
  - "status.conditions[0].type: Invalid value: \"a b\": name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')"
- when: {status: {phase: Running, podIPs: [{ip: "10.42.0.5"}], conditions: [{type: example.com/gate, status: "True"}]}}
  then: []
