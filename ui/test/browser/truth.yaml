# The objects for truth.mjs.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: counter}
spec:
  selector: {matchLabels: {app: counter}}
  template:
    metadata: {labels: {app: counter}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: counter
        image: busybox
        command:
        - sh
        - -c
        - 'n=0; until [ -e /data/restarted ]; do n=$((n + 1)); echo $n; sleep 0.1; done; echo "last: $n"; exec sleep 1000000'
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: web
        image: busybox
        command: [sh, -c, 'echo started; exec httpd -f -p 8080']
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8000}]}
---
apiVersion: v1
kind: Pod
metadata: {name: bad-init}
spec:
  initContainers:
  - {name: prepare, image: busybox, command: [echo, prepared]}
  - {name: migrate, image: busybox, command: [sh, -c, 'echo no such table; exit 1']}
  containers: [{name: main, image: busybox, command: [sleep, '1000000']}]
---
apiVersion: v1
kind: Pod
metadata: {name: bad-sidecar}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - {name: main, image: busybox, command: [sleep, '1000000']}
  - {name: proxy, image: busybox, command: [sh, -c, 'echo no upstream; exit 1']}
---
apiVersion: v1
kind: Namespace
metadata: {name: slow}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app, namespace: slow}
spec:
  selector: {matchLabels: {app: app}}
  template:
    metadata: {labels: {app: app}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - name: app
        image: busybox
        command: [sh, -c, 'echo loading; exec sleep 1000000']
        # This gives it time to start on a busy machine.
        startupProbe: {exec: {command: ['true']}, periodSeconds: 1, failureThreshold: 600}
        readinessProbe: {exec: {command: [test, -e, /tmp/loaded]}, periodSeconds: 1}
