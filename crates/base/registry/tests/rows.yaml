# The expected `kubectl get -o wide` row for each kind's sample after a merge patch, at noon on 2026-01-01.
- plural: namespaces
  given: {metadata: {creationTimestamp: "2025-12-30T11:00:00Z"}, status: {phase: Terminating}}
  then: {Name: team-a, Status: Terminating, Age: 2d1h}
- plural: nodes
  given:
    metadata: {creationTimestamp: "2026-01-01T11:57:30Z"}
    spec: {unschedulable: true}
    status:
      nodeInfo: {kubeletVersion: v1.36.0+stead, osImage: Debian GNU/Linux 12 (bookworm), kernelVersion: 6.18.5, containerRuntimeVersion: "stead://0.1.0"}
  then:
    Name: n1
    Status: Ready,SchedulingDisabled
    Roles: worker
    Age: 2m30s
    Version: v1.36.0+stead
    Internal-IP: 10.0.0.5
    External-IP: <none>
    OS-Image: Debian GNU/Linux 12 (bookworm)
    Kernel-Version: 6.18.5
    Container-Runtime: stead://0.1.0
- plural: nodes
  given: {metadata: {labels: null}, status: {conditions: [{type: Ready, status: Unknown}], addresses: null}}
  then:
    Name: n1
    Status: NotReady
    Roles: <none>
    Age: <unknown>
    Version: ""
    Internal-IP: <none>
    External-IP: <none>
    OS-Image: <unknown>
    Kernel-Version: <unknown>
    Container-Runtime: <unknown>
- plural: pods
  given:
    metadata: {creationTimestamp: "2026-01-01T11:59:00Z"}
    spec: {nodeName: n1, readinessGates: [{conditionType: a.b/c}, {conditionType: d.e/f}]}
    status:
      phase: Running
      podIP: 10.42.0.7
      podIPs: [{ip: 10.42.0.7}]
      conditions: [{type: a.b/c, status: "True"}]
      initContainerStatuses: [{name: prepare, state: {terminated: {exitCode: 0}}}]
      containerStatuses: [{name: web, ready: true, restartCount: 0, state: {running: {}}}]
  then:
    Name: app
    Ready: 1/1
    Status: Running
    Restarts: "0"
    Age: 60s
    IP: 10.42.0.7
    Node: n1
    Nominated Node: <none>
    Readiness Gates: 1/2
- plural: services
  given: {spec: {clusterIP: 10.43.0.7, clusterIPs: [10.43.0.7], type: NodePort, ports: [{port: 80, nodePort: 30080, protocol: TCP}, {port: 53, protocol: UDP}], selector: {tier: front}}}
  then:
    Name: web
    Type: NodePort
    Cluster-IP: 10.43.0.7
    External-IP: <none>
    Port(s): 80:30080/TCP,53/UDP
    Age: <unknown>
    Selector: app=web,tier=front
- plural: services
  given: {spec: {clusterIP: None, ports: null, selector: null}}
  then: {Name: web, Type: ClusterIP, Cluster-IP: None, External-IP: <none>, Port(s): <none>, Age: <unknown>, Selector: <none>}
- plural: services
  given: {spec: {type: ExternalName, externalName: db.example.com, ports: null, clusterIP: null}}
  then: {Name: web, Type: ExternalName, Cluster-IP: <none>, External-IP: db.example.com, Port(s): <none>, Age: <unknown>, Selector: app=web}
- plural: services
  given: {spec: {type: LoadBalancer, clusterIP: 10.43.0.7}}
  then: {Name: web, Type: LoadBalancer, Cluster-IP: 10.43.0.7, External-IP: <pending>, Port(s): 80/TCP, Age: <unknown>, Selector: app=web}
- plural: endpoints
  given: {}
  then: {Name: web, Endpoints: "10.42.0.3:80,10.42.0.4:80", Age: <unknown>}
- plural: endpoints
  given: {subsets: [{addresses: [{ip: a}, {ip: b}, {ip: c}, {ip: d}, {ip: e}]}]}
  then: {Name: web, Endpoints: "a,b,c + 2 more...", Age: <unknown>}
- plural: endpoints
  given: {subsets: null}
  then: {Name: web, Endpoints: <none>, Age: <unknown>}
- plural: configmaps
  given: {}
  then: {Name: settings, Data: 2, Age: <unknown>}
- plural: secrets
  given: {}
  then: {Name: postgres-secret, Type: Opaque, Data: 2, Age: <unknown>}
- plural: serviceaccounts
  given: {secrets: [{name: a}]}
  then: {Name: default, Secrets: 1, Age: <unknown>}
- plural: persistentvolumeclaims
  given: {spec: {storageClassName: standard}}
  then:
    Name: data-postgres-0
    Status: Pending
    Volume: ""
    Capacity: ""
    Access Modes: ""
    StorageClass: standard
    VolumeAttributesClass: <unset>
    Age: <unknown>
    VolumeMode: Filesystem
- plural: persistentvolumeclaims
  given:
    metadata: {deletionTimestamp: "2026-01-01T11:00:00Z"}
    spec: {storageClassName: standard, volumeName: pvc-1}
    status: {phase: Bound, capacity: {storage: 10Gi}, accessModes: [ReadOnlyMany, ReadWriteOnce]}
  then:
    Name: data-postgres-0
    Status: Terminating
    Volume: pvc-1
    Capacity: 10Gi
    Access Modes: RWO,ROX
    StorageClass: standard
    VolumeAttributesClass: <unset>
    Age: <unknown>
    VolumeMode: Filesystem
- plural: persistentvolumes
  given: {spec: {claimRef: {namespace: default, name: data-postgres-0}, storageClassName: standard}, status: {phase: Bound}}
  then:
    Name: by-hand
    Capacity: 10Gi
    Access Modes: RWO
    Reclaim Policy: Retain
    Status: Bound
    Claim: default/data-postgres-0
    StorageClass: standard
    VolumeAttributesClass: <unset>
    Reason: ""
    Age: <unknown>
    VolumeMode: Filesystem
- plural: events
  given: {metadata: {creationTimestamp: "2026-01-01T11:50:00Z"}}
  then:
    Last Seen: 60s
    Type: Normal
    Reason: Pulled
    Object: pod/web-0
    Subobject: ""
    Source: kubelet, n1
    Message: Container image "nginx" already present on machine
    First Seen: 10m
    Count: 3
    Name: web-0.17a1
- plural: events
  given:
    firstTimestamp: null
    lastTimestamp: null
    count: null
    source: null
    eventTime: "2026-01-01T11:30:00.000000Z"
    reportingComponent: stead
    series: {count: 7, lastObservedTime: "2026-01-01T11:59:30.000000Z"}
    involvedObject: {fieldPath: "spec.containers{web}"}
  then:
    Last Seen: 30s
    Type: Normal
    Reason: Pulled
    Object: pod/web-0
    Subobject: spec.containers{web}
    Source: stead
    Message: Container image "nginx" already present on machine
    First Seen: 30m
    Count: 7
    Name: web-0.17a1
- plural: statefulsets
  given: {status: {readyReplicas: 2}}
  then: {Name: postgres, Ready: 2/3, Age: <unknown>, Containers: postgres, Images: "postgres:14"}
- plural: controllerrevisions
  given: {}
  then: {Name: postgres-5d9c, Controller: statefulset.apps/postgres, Revision: 2, Age: <unknown>}
- plural: controllerrevisions
  given: {metadata: {ownerReferences: null}}
  then: {Name: postgres-5d9c, Controller: <none>, Revision: 2, Age: <unknown>}
- plural: leases
  given: {}
  then: {Name: n1, Holder: n1, Age: <unknown>}
- plural: endpointslices
  given: {}
  then: {Name: web-x7k2p, AddressType: IPv4, Ports: "80", Endpoints: "10.42.0.3,10.42.0.4", Age: <unknown>}
- plural: endpointslices
  given: {endpoints: null, ports: [{}]}
  then: {Name: web-x7k2p, AddressType: IPv4, Ports: "*", Endpoints: <unset>, Age: <unknown>}
- plural: storageclasses
  given: {metadata: {annotations: {storageclass.kubernetes.io/is-default-class: "true"}}}
  then:
    Name: fast-ssd (default)
    Provisioner: stead.dev/local
    ReclaimPolicy: Delete
    VolumeBindingMode: Immediate
    AllowVolumeExpansion: false
    Age: <unknown>
- plural: poddisruptionbudgets
  given: {status: {disruptionsAllowed: 1}}
  then: {Name: postgres, Min Available: N/A, Max Unavailable: "1", Allowed Disruptions: 1, Age: <unknown>}
- plural: poddisruptionbudgets
  given: {spec: {minAvailable: 60%, maxUnavailable: null}, metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}}
  then: {Name: postgres, Min Available: 60%, Max Unavailable: N/A, Allowed Disruptions: 0, Age: 60m}
- plural: deployments
  given:
    metadata: {creationTimestamp: "2026-01-01T11:55:00Z"}
    spec: {template: {spec: {containers: [{name: web, image: "nginx:1"}, {name: log, image: busybox}]}}}
    status: {replicas: 3, readyReplicas: 2, updatedReplicas: 1, availableReplicas: 2}
  then: {Name: web, Ready: 2/2, Up-to-date: 1, Available: 2, Age: 5m, Containers: "web,log", Images: "nginx:1,busybox", Selector: app=web}
- plural: replicasets
  given:
    metadata: {creationTimestamp: "2026-01-01T11:55:00Z"}
    status: {replicas: 3, readyReplicas: 1}
  then: {Name: web-5d9c, Desired: 2, Current: 3, Ready: 1, Age: 5m, Containers: web, Images: nginx, Selector: app=web}
- plural: rolebindings
  given: {metadata: {creationTimestamp: "2026-01-01T11:55:00Z"}, subjects: [{kind: User, name: jane}, {kind: User, name: joe}, {kind: ServiceAccount, name: robot, namespace: default}]}
  then: {Name: reader, Role: Role/reader, Age: 5m, Users: "jane, joe", Groups: "", ServiceAccounts: default/robot}
- plural: clusterrolebindings
  given: {subjects: null}
  then: {Name: reader, Role: ClusterRole/reader, Age: <unknown>, Users: "", Groups: "", ServiceAccounts: ""}
# Most of the following kinds have short declarative definitions.
- plural: replicationcontrollers
  given: {status: {replicas: 2, readyReplicas: 1}, metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}}
  then: {Name: web, Desired: 2, Current: 2, Ready: 1, Age: 60m, Containers: web, Images: nginx, Selector: app=web}
- plural: podtemplates
  given: {}
  then: {Name: web, Containers: web, Images: nginx, Pod Labels: app=web}
- plural: resourcequotas
  given: {status: {hard: {pods: "10", limits.cpu: "4", requests.cpu: "2"}, used: {pods: "3", limits.cpu: 500m}}}
  then: {Name: small, Request: "pods: 3/10, requests.cpu: 0/2", Limit: "limits.cpu: 500m/4", Age: <unknown>}
- plural: daemonsets
  given:
    spec: {template: {spec: {nodeSelector: {disk: ssd}}}}
    status: {desiredNumberScheduled: 3, currentNumberScheduled: 3, numberReady: 2, updatedNumberScheduled: 3, numberAvailable: 1}
  then:
    Name: agent
    Desired: 3
    Current: 3
    Ready: 2
    Up-to-date: 3
    Available: 1
    Node Selector: disk=ssd
    Age: <unknown>
    Containers: web
    Images: nginx
    Selector: app=web
- plural: jobs
  given:
    metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}
    spec: {selector: null, manualSelector: true}
    status: {succeeded: 1, startTime: "2026-01-01T11:00:00Z", completionTime: "2026-01-01T11:00:07Z", conditions: [{type: Complete, status: "True"}]}
  then: {Name: once, Status: Complete, Completions: 1/1, Duration: 7s, Age: 60m, Containers: once, Images: busybox, Selector: <none>}
- plural: jobs
  given: {spec: {selector: {matchLabels: {a: b, batch.kubernetes.io/controller-uid: null}}, completions: null, parallelism: 3}, status: {startTime: "2026-01-01T11:59:00Z"}}
  then: {Name: once, Status: Running, Completions: 0/1 of 3, Duration: 60s, Age: <unknown>, Containers: once, Images: busybox, Selector: a=b}
- plural: cronjobs
  given: {spec: {suspend: true}, status: {active: [{name: a}], lastScheduleTime: "2026-01-01T03:00:00Z"}}
  then: {Name: nightly, Schedule: 0 3 * * *, Timezone: <none>, Suspend: "True", Active: 1, Last Schedule: 9h, Age: <unknown>, Containers: once, Images: busybox, Selector: <none>}
- plural: horizontalpodautoscalers
  given: {}
  then: {Name: web, Reference: Deployment/web, Targets: "cpu: <unknown>/80%", MinPods: "1", MaxPods: "5", Replicas: "0", Age: <unknown>}
- plural: horizontalpodautoscalers
  given:
    spec:
      metrics:
      - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}
      - {type: Pods, pods: {metric: {name: packets}, target: {type: AverageValue, averageValue: 1k}}}
      - {type: Object, object: {metric: {name: hits}, target: {type: Value, value: 2k}}}
    status: {currentReplicas: 3, currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageUtilization: 12}}}]}
  then: {Name: web, Reference: Deployment/web, Targets: "cpu: 12%/50%, <unknown>/1k + 1 more...", MinPods: "1", MaxPods: "5", Replicas: "3", Age: <unknown>}
- plural: certificatesigningrequests
  given: {spec: {username: jane}, status: {conditions: [{type: Approved}], certificate: Yw==}}
  then: {Name: jane, Age: <unknown>, SignerName: kubernetes.io/kube-apiserver-client, Requestor: jane, RequestedDuration: 24h, Condition: "Approved,Issued"}
- plural: networkpolicies
  given: {spec: {podSelector: {matchLabels: {app: db}}}}
  then: {Name: deny, Pod-Selector: app=db, Age: <unknown>}
- plural: ingresses
  given:
    spec: {ingressClassName: nginx, tls: [{hosts: [a.example.com]}], rules: [{host: a.example.com}, {host: b.example.com}, {host: c.example.com}, {host: d.example.com}]}
    status: {loadBalancer: {ingress: [{ip: 10.0.0.1}, {hostname: lb}]}}
  then: {Name: web, Class: nginx, Hosts: "a.example.com,b.example.com,c.example.com + 1 more...", Address: "10.0.0.1,lb", Ports: "80, 443", Age: <unknown>}
- plural: ingresses
  given: {}
  then: {Name: web, Class: <none>, Hosts: "*", Address: "", Ports: "80", Age: <unknown>}
- plural: ingressclasses
  given: {spec: {controller: example.com/ingress, parameters: {apiGroup: example.com, kind: Settings, name: fast}}}
  then: {Name: nginx, Controller: example.com/ingress, Parameters: Settings.example.com/fast, Age: <unknown>}
- plural: ipaddresses
  given: {}
  then: {Name: 10.43.0.10, ParentRef: services/default/web}
- plural: servicecidrs
  given: {}
  then: {Name: more, CIDRs: 10.44.0.0/16, Age: <unknown>}
- plural: csidrivers
  given: {spec: {tokenRequests: [{audience: vault}]}}
  then: {Name: disk.example.com, AttachRequired: true, PodInfoOnMount: true, StorageCapacity: false, TokenRequests: vault, RequiresRepublish: false, Modes: Persistent, Age: <unknown>}
- plural: csinodes
  given: {}
  then: {Name: n1, Drivers: 1, Age: <unknown>}
- plural: csistoragecapacities
  given: {}
  then: {Name: room, StorageClassName: fast, Capacity: 10Gi}
- plural: volumeattachments
  given: {status: {attached: true}}
  then: {Name: attached, Attacher: disk.example.com, PV: pv-1, Node: n1, Attached: true, Age: <unknown>}
- plural: volumeattributesclasses
  given: {}
  then: {Name: gold, DriverName: disk.example.com, Age: <unknown>}
- plural: mutatingadmissionpolicies
  given: {spec: {paramKind: {apiVersion: v1, kind: ConfigMap}}}
  then: {Name: label, Mutations: 1, ParamKind: v1/ConfigMap, Age: <unknown>}
- plural: mutatingadmissionpolicybindings
  given: {}
  then: {Name: label, PolicyName: label, ParamRef: default/words, Age: <unknown>}
- plural: validatingadmissionpolicies
  given: {}
  then: {Name: few-replicas, Validations: 1, ParamKind: <unset>, Age: <unknown>}
- plural: validatingadmissionpolicybindings
  given: {}
  then: {Name: few-replicas, PolicyName: few-replicas, ParamRef: <unset>, Age: <unknown>}
- plural: mutatingwebhookconfigurations
  given: {}
  then: {Name: inject, Webhooks: 1, Age: <unknown>}
- plural: validatingwebhookconfigurations
  given: {}
  then: {Name: check, Webhooks: 1, Age: <unknown>}
- plural: apiservices
  given: {status: {conditions: [{type: Available, status: "False", reason: ServiceNotFound}]}}
  then: {Name: v1alpha1.wardle.example.com, Service: default/api, Available: False (ServiceNotFound), Age: <unknown>}
- plural: customresourcedefinitions
  given: {}
  then: {Name: crontabs.stable.example.com, Scope: Namespaced, Versions: v1(storage), Created At: "", Group: stable.example.com, Kind: CronTab, ShortNames: ct, Established: false}
- plural: priorityclasses
  given: {}
  then: {Name: high, Value: 1000, Global-Default: false, Age: <unknown>, PreemptionPolicy: PreemptLowerPriority}
- plural: runtimeclasses
  given: {}
  then: {Name: gvisor, Handler: runsc, Age: <unknown>}
- plural: flowschemas
  given: {status: {conditions: [{type: Dangling, status: "False"}]}}
  then: {Name: robots, PriorityLevel: low, MatchingPrecedence: 1000, DistinguisherMethod: ByUser, Age: <unknown>, MissingPL: "False"}
- plural: prioritylevelconfigurations
  given: {}
  then: {Name: low, Type: Limited, NominalConcurrencyShares: 30, Queues: 64, HandSize: 8, QueueLengthLimit: 50, Age: <unknown>}
- plural: resourceclaims
  given: {status: {allocation: {}, reservedFor: [{resource: pods, name: p, uid: u}]}}
  then: {Name: gpu, State: "allocated,reserved", Age: <unknown>}
- plural: resourceslices
  given: {}
  then: {Name: n1-gpus, Node: n1, Driver: gpu.example.com, Pool: n1, Age: <unknown>}
- plural: volumesnapshots
  given:
    metadata: {creationTimestamp: "2026-01-01T11:58:00Z"}
    spec: {volumeSnapshotClassName: standard}
    status: {readyToUse: true, restoreSize: 10Gi, boundVolumeSnapshotContentName: snapcontent-1, creationTime: "2026-01-01T11:59:00Z"}
  then: {Name: before-upgrade, ReadyToUse: true, SourcePVC: data-db-0, SourceSnapshotContent: null, RestoreSize: 10Gi, SnapshotClass: standard, SnapshotContent: snapcontent-1, CreationTime: 60s, Age: 2m}
- plural: volumesnapshotclasses
  given: {}
  then: {Name: kept, Driver: stead.dev/local, DeletionPolicy: Retain, Age: <unknown>}
- plural: volumesnapshotcontents
  given: {status: {readyToUse: true, restoreSize: 1024}}
  then: {Name: snapcontent-1, ReadyToUse: true, RestoreSize: 1024, DeletionPolicy: Delete, Driver: stead.dev/local, VolumeSnapshotClass: null, VolumeSnapshot: before-upgrade, VolumeSnapshotNamespace: default, Age: <unknown>}
- plural: groupsnapshots
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}, status: {phase: Completed, snapshots: [a, b]}}
  then: {Name: before-upgrade, StatefulSet: db, Status: Completed, Volumes: 2, Age: 60m}
- plural: volumemoves
  given:
    metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}
    status: {phase: Copying, targetNode: c, volumes: [{sourceNode: b}], progress: {bytesDone: 25, bytesTotal: 100}}
  then: {Name: to-c, PVC: data-db-0, From: b, To: c, Status: Copying, Progress: 25%, Age: 60m}
- plural: standbycopies
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}, status: {syncTime: "2026-01-01T11:59:48.000000Z"}}
  then: {Name: data-db-0, Node: c, Status: Synced, Last Sync: 12s, Age: 60m}
- plural: snapshotschedules
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}, status: {lastSuccessfulTime: "2026-01-01T11:30:00Z"}}
  then: {Name: db, StatefulSet: db, Schedule: "*/15 * * * *", Status: Active, Last Snapshot: 30m, Age: 60m}
- plural: branches
  given:
    metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}
    status: {phase: Ready, lastRefreshTime: "2026-01-01T11:30:00Z"}
  then: {Name: staging, Source: ns/default, Status: Ready, Refreshed: 30m, Expires: <none>, Age: 60m}
- plural: backuprepositories
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}, status: {initialized: true, reason: WrongPassword}}
  then: {Name: nightly, URL: "s3://acme/db", Node: <none>, Status: WrongPassword, Age: 60m}
- plural: backupschedules
  given:
    metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}
    status: {overdue: true, lastSuccessfulTime: "2026-01-01T11:30:00Z"}
  then: {Name: nightly, Schedule: "15 3 * * *", Repository: offsite, Status: Overdue, Last Backup: 30m, Age: 60m}
- plural: backups
  given:
    metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}
    status: {phase: Partial, repository: offsite, id: 4f2a9c1d, size: 20971520}
  then: {Name: nightly, Status: Partial, Repository: offsite, ID: 4f2a9c1d, Size: 20Mi, Age: 60m}
- plural: restores
  given:
    metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}
    status: {phase: Completed, backup: 4f2a9c1d, durationSeconds: 12}
  then: {Name: lastnight, Status: Completed, Contents: sts/db, Target: lastnight, Backup: 4f2a9c1d, Duration: 12s, Age: 60m}
- plural: backupmaintenances
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}}
  then: {Name: nightly, Operation: verify, Repository: offsite, Status: Pending, Age: 60m}
- plural: alerts
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}, status: {state: Firing}}
  then: {Name: sample, Severity: critical, State: Firing, Summary: node/b is lost, Age: 60m}
- plural: alertreceivers
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}, status: {error: timed out}}
  then: {Name: sample, Format: webhook, Secret: hook, Status: Failing, Age: 60m}
- plural: alertsilences
  given: {metadata: {creationTimestamp: "2026-01-01T11:00:00Z"}}
  then: {Name: sample, Alert: <all>, Object: statefulset/db, Until: "2100-01-01T00:00:00Z", Age: 60m}
