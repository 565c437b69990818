plural: backups
made:
- when: {spec: {allNamespaces: true, bandwidthLimit: "10"}}
  then:
  - "spec.allNamespaces: Forbidden: may be set only in the namespace kube-system"
  - "spec.bandwidthLimit: Invalid value: \"10\": must be at least 1k bytes per second, such as 10Mi"
- when: {metadata: {namespace: kube-system}, spec: {allNamespaces: true}}
  then: []
reported:
- when: {status: {progress: {bytesDone: -1}}}
  then:
  - "status.progress.bytesDone: Invalid value: -1: must be greater than or equal to 0"
---
plural: backupschedules
made:
- when: {spec: {allNamespaces: true, schedule: "0 0 30 2 *", timeZone: Mars, retention: {keepLast: -1, keepWithin: soon}}}
  then:
  - "spec.retention.keepLast: Invalid value: -1: must be greater than or equal to 0"
  - "spec.allNamespaces: Forbidden: may be set only in the namespace kube-system"
  - "spec.schedule: Invalid value: \"0 0 30 2 *\": matches no date"
  - "spec.timeZone: Invalid value: \"Mars\": unknown time zone Mars"
  - "spec.retention.keepWithin: Invalid value: \"soon\": must be a positive duration such as 48h"
- when: {spec: {protection: {rehearsalBudget: "200"}}}
  then:
  - "spec.protection.rehearsalBudget: Invalid value: \"200\": must be at least 1Mi, such as 200Gi"
---
plural: backuprepositories
made:
- when: {spec: {url: backups, secretName: null}}
  then:
  - "spec.url: Invalid value: \"backups\": must be an absolute path, s3://BUCKET/PREFIX, s3:HOST/BUCKET/PREFIX, sftp:USER@HOST:PATH or rest:https://HOST/PATH"
  - "spec.secretName: Required value"
- when: {spec: {node: a}}
  then:
  - "spec.node: Forbidden: may be set only for a directory"
- when: {spec: {url: "rest:https://me:sesame@host/", caBundle: /etc/ca.pem}}
  then:
  - "spec.url: Forbidden: may not contain a password, which other users would see: put the credentials in the Secret"
  - "spec.caBundle: Forbidden: may contain only certificates, as PEM text without further base64 encoding"
- when: {spec: {url: "sftp://me@host:23/backups", caBundle: pem}}
  then:
  - "spec.caBundle: Forbidden: may be set only for an S3 or REST server"
---
plural: backupmaintenances
made:
- when: {spec: {verify: null, prune: {cluster: other, retention: {keepLast: 1}}}}
  then:
  - "spec.prune.cluster: Forbidden: may be set only in the namespace kube-system"
- when: {spec: {verify: null, password: {removeFormer: true}}}
  then:
  - "spec.password: Forbidden: may be set only in the namespace kube-system"
- when: {spec: {verify: null, copy: {dryRun: true}}}
  then:
  - "spec.copy.to: Required value: must name a BackupRepository"
---
plural: snapshotschedules
made:
- when: {spec: {statefulSet: null, retention: null}}
  then:
  - "spec.statefulSet: Required value"
  - "spec.retention: Required value: snapshots would fill the disk; set a rule such as keepWithin: 24h"
