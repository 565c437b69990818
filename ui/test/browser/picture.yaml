# Workloads for the screenshot: a rollout in progress, a retained PVC, a missing Secret and a Deployment. Each state
# is stable, so the screenshot is reproducible.
apiVersion: v1
kind: Service
metadata: {name: postgres}
spec: {clusterIP: None, selector: {app: postgres}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  serviceName: postgres
  replicas: 4
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      # Blocks the rollout at the second updated replica.
      initContainers:
      - name: prepare
        image: postgres:17
        command: [sh, -c, 'test "$STEAD_IMAGE_TAG $HOSTNAME" != "17.10 postgres-2" || sleep 1000000']
      containers:
      - name: postgres
        image: postgres:17
        env: [{name: POSTGRES_PASSWORD, value: swordfish}]
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 100Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: cache}
spec: {clusterIP: None, selector: {app: cache}, ports: [{port: 6379}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: cache}
spec:
  serviceName: cache
  replicas: 4
  selector: {matchLabels: {app: cache}}
  template:
    metadata: {labels: {app: cache}}
    spec:
      # Gives each volume a different usage.
      initContainers:
      - name: fill
        image: busybox
        command: [sh, -c, 'head -c "$((14 + 11 * ${HOSTNAME#cache-}))m" /dev/zero > /data/filled']
        volumeMounts: [{name: data, mountPath: /data}]
      containers:
      - {name: redis, image: 'redis:7', volumeMounts: [{name: data, mountPath: /data}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: queue}
spec: {clusterIP: None, selector: {app: queue}, ports: [{port: 5672}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: queue}
spec:
  serviceName: queue
  replicas: 2
  selector: {matchLabels: {app: queue}}
  template:
    metadata: {labels: {app: queue}}
    spec:
      containers:
      - name: queue
        image: busybox
        command: [sleep, '1000000']
        env: [{name: COOKIE, valueFrom: {secretKeyRef: {name: queue-cookie, key: cookie}}}]
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 6
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: busybox, command: [sleep, '1000000']}]
