# Allowed and forbidden values for each control in
# https://kubernetes.io/docs/concepts/security/pod-security-standards/. Each case modifies a fully restricted pod with
# one container, a.
control: none
cases:
- {}
- {version: v1.0}
---
control: HostProcess
cases:
- spec: {securityContext: {windowsOptions: {hostProcess: true}}}
  container: {securityContext: {windowsOptions: {hostProcess: true}}}
  baseline: hostProcess (pod and container "a" must not set securityContext.windowsOptions.hostProcess=true)
- spec: {securityContext: {windowsOptions: {hostProcess: false}}}
---
control: Host Namespaces
cases:
- spec: {hostNetwork: true, hostPID: true, hostIPC: true}
  baseline: host namespaces (hostNetwork=true, hostPID=true, hostIPC=true)
- spec: {hostNetwork: false, hostPID: false}
---
control: Privileged Containers
cases:
- container: {securityContext: {privileged: true}}
  baseline: privileged (container "a" must not set securityContext.privileged=true)
- container: {securityContext: {privileged: false}}
---
control: Capabilities
cases:
- container: {securityContext: {capabilities: {add: [NET_RAW, SYS_ADMIN, CHOWN]}}}
  baseline: non-default capabilities (container "a" must not include "NET_RAW", "SYS_ADMIN" in securityContext.capabilities.add)
  restricted: unrestricted capabilities (container "a" must not include "CHOWN", "NET_RAW", "SYS_ADMIN" in securityContext.capabilities.add)
- container: {securityContext: {capabilities: {add: [NET_BIND_SERVICE]}}}
- container: {securityContext: {capabilities: {drop: [CHOWN]}}}
  restricted: unrestricted capabilities (container "a" must set securityContext.capabilities.drop=["ALL"])
- container: {securityContext: {capabilities: {drop: null, add: [KILL]}}}
  restricted: unrestricted capabilities (container "a" must set securityContext.capabilities.drop=["ALL"]; container "a" must not include "KILL" in securityContext.capabilities.add)
- {version: v1.21, container: {securityContext: {capabilities: null}}}
- version: v1.21
  container: {securityContext: {capabilities: {add: [NET_RAW]}}}
  baseline: non-default capabilities (container "a" must not include "NET_RAW" in securityContext.capabilities.add)
- {spec: {os: {name: windows}}, container: {securityContext: {capabilities: null}}}
---
control: HostPath Volumes
cases:
- spec: {volumes: [{name: v, hostPath: {path: /}}, {name: w, emptyDir: {}}]}
  baseline: hostPath volumes (volume "v")
  restricted: restricted volume types (volume "v" uses restricted volume type "hostPath")
---
control: Host Ports
cases:
- container: {ports: [{containerPort: 80, hostPort: 80}, {containerPort: 81, hostPort: 8081}]}
  baseline: hostPort (container "a" uses hostPorts 80, 8081)
- container: {ports: [{containerPort: 80, hostPort: 0}]}
---
control: Host Probes / Lifecycle Hooks
cases:
- container: {livenessProbe: {httpGet: {port: 80, host: 10.0.0.1}}, lifecycle: {preStop: {httpGet: {port: 80, host: b.example}}}}
  baseline: probe or lifecycle host (container "a" uses probe or lifecycle hosts "10.0.0.1", "b.example")
- container: {readinessProbe: {tcpSocket: {port: 80, host: ""}}}
- {version: v1.33, container: {startupProbe: {tcpSocket: {port: 80, host: 10.0.0.1}}}}
- version: v1.34
  container: {startupProbe: {tcpSocket: {port: 80, host: 10.0.0.1}}}
  baseline: probe or lifecycle host (container "a" uses probe or lifecycle host "10.0.0.1")
---
control: AppArmor
cases:
- spec: {securityContext: {appArmorProfile: {type: Unconfined}}}
  baseline: forbidden AppArmor profile (pod must not set AppArmor profile type to "Unconfined")
- container: {securityContext: {appArmorProfile: {type: Unconfined}}}
  annotations: {container.apparmor.security.beta.kubernetes.io/a: unconfined}
  baseline: forbidden AppArmor profiles (container "a" and annotation must not set AppArmor profile type to "Unconfined", "container.apparmor.security.beta.kubernetes.io/a="unconfined"")
- spec: {securityContext: {appArmorProfile: {type: Localhost, localhostProfile: p}}}
  annotations: {container.apparmor.security.beta.kubernetes.io/a: localhost/p}
---
control: SELinux
cases:
- spec: {securityContext: {seLinuxOptions: {type: spc_t}}}
  container: {securityContext: {seLinuxOptions: {user: u, role: r}}}
  baseline: 'seLinuxOptions (pod and container "a" set forbidden securityContext.seLinuxOptions: type "spc_t"; user may not be set; role may not be set)'
- spec: {securityContext: {seLinuxOptions: {type: container_engine_t, level: s0}}}
- version: v1.30
  spec: {securityContext: {seLinuxOptions: {type: container_engine_t}}}
  baseline: 'seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type "container_engine_t")'
---
control: /proc Mount Type
cases:
- container: {securityContext: {procMount: Unmasked}}
  baseline: procMount (container "a" must not set securityContext.procMount to "Unmasked")
- container: {securityContext: {procMount: Default}}
- spec: {hostUsers: false}
  container: {securityContext: {procMount: Unmasked}}
  restricted: procMount (container "a" must not set securityContext.procMount to "Unmasked")
- version: v1.34
  spec: {hostUsers: false}
  container: {securityContext: {procMount: Unmasked}}
  baseline: procMount (container "a" must not set securityContext.procMount to "Unmasked")
---
control: Seccomp
cases:
- container: {securityContext: {seccompProfile: {type: Unconfined}}}
  baseline: seccompProfile (container "a" must not set securityContext.seccompProfile.type to "Unconfined")
- spec: {securityContext: {seccompProfile: null}}
  restricted: seccompProfile (pod or container "a" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")
- spec: {securityContext: {seccompProfile: null}}
  container: {securityContext: {seccompProfile: {type: Localhost, localhostProfile: p}}}
- {spec: {os: {name: windows}, securityContext: {seccompProfile: null}}}
- version: v1.18
  annotations: {seccomp.security.alpha.kubernetes.io/pod: unconfined, container.seccomp.security.alpha.kubernetes.io/a: runtime/default}
  baseline: seccompProfile (forbidden annotation seccomp.security.alpha.kubernetes.io/pod="unconfined")
- {annotations: {seccomp.security.alpha.kubernetes.io/pod: unconfined}}
---
control: Sysctls
cases:
- spec: {securityContext: {sysctls: [{name: kernel.msgmax, value: "1"}, {name: net.ipv4.tcp_syncookies, value: "1"}, {name: net.core.somaxconn, value: "1"}]}}
  baseline: forbidden sysctls (kernel.msgmax, net.core.somaxconn)
- spec: {securityContext: {sysctls: [{name: net.ipv4.tcp_rmem, value: "1"}, {name: net.ipv4.tcp_keepalive_time, value: "1"}, {name: net.ipv4.ip_local_reserved_ports, value: "1"}]}}
- version: v1.28
  spec: {securityContext: {sysctls: [{name: net.ipv4.tcp_rmem, value: "1"}, {name: net.ipv4.tcp_keepalive_time, value: "1"}, {name: net.ipv4.ip_local_reserved_ports, value: "1"}]}}
  baseline: forbidden sysctls (net.ipv4.tcp_rmem, net.ipv4.tcp_keepalive_time)
---
control: Volume Types
cases:
- spec: {volumes: [{name: c, configMap: {name: c}}, {name: s, secret: {secretName: s}}, {name: p, projected: {}}, {name: d, persistentVolumeClaim: {claimName: d}}, {name: e, ephemeral: {}}, {name: i, image: {}}, {name: x, csi: {driver: d}}, {name: a, downwardAPI: {}}]}
- spec: {volumes: [{name: "n", nfs: {server: s, path: /}}, {name: i, iscsi: {}}]}
  restricted: restricted volume types (volumes "n", "i" use restricted volume types "iscsi", "nfs")
---
control: Privilege Escalation
cases:
- container: {securityContext: {allowPrivilegeEscalation: null}}
  restricted: allowPrivilegeEscalation != false (container "a" must set securityContext.allowPrivilegeEscalation=false)
- container: {securityContext: {allowPrivilegeEscalation: true}}
  restricted: allowPrivilegeEscalation != false (container "a" must set securityContext.allowPrivilegeEscalation=false)
- {version: v1.7, container: {securityContext: {allowPrivilegeEscalation: true}}}
- {spec: {os: {name: windows}}, container: {securityContext: {allowPrivilegeEscalation: null}}}
---
control: Running as Non-root
cases:
- spec: {securityContext: {runAsNonRoot: null}}
  restricted: runAsNonRoot != true (pod or container "a" must set securityContext.runAsNonRoot=true)
- spec: {securityContext: {runAsNonRoot: false}}
  container: {securityContext: {runAsNonRoot: true}}
  restricted: runAsNonRoot != true (pod must not set securityContext.runAsNonRoot=false)
- {spec: {securityContext: {runAsNonRoot: null}}, container: {securityContext: {runAsNonRoot: true}}}
- {spec: {hostUsers: false, securityContext: {runAsNonRoot: null}}}
- version: v1.34
  spec: {hostUsers: false, securityContext: {runAsNonRoot: null}}
  restricted: runAsNonRoot != true (pod or container "a" must set securityContext.runAsNonRoot=true)
---
control: Running as Non-root user
cases:
- spec: {securityContext: {runAsUser: 0}}
  container: {securityContext: {runAsUser: 0}}
  restricted: runAsUser=0 (pod and container "a" must not set runAsUser=0)
- {spec: {securityContext: {runAsUser: 1000}}}
- {version: v1.22, spec: {securityContext: {runAsUser: 0}}}
- {spec: {hostUsers: false, securityContext: {runAsUser: 0}}}
---
control: several
cases:
- spec: {hostPID: true, securityContext: null}
  container: {securityContext: null}
  baseline: host namespaces (hostPID=true)
  restricted: host namespaces (hostPID=true), allowPrivilegeEscalation != false (container "a" must set securityContext.allowPrivilegeEscalation=false), unrestricted capabilities (container "a" must set securityContext.capabilities.drop=["ALL"]), runAsNonRoot != true (pod or container "a" must set securityContext.runAsNonRoot=true), seccompProfile (pod or container "a" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")
