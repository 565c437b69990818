apiVersion: v1
kind: Service
metadata: {name: cache}
spec: {selector: {app: cache}, ports: [{port: 6379}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cache}
spec:
  selector: {matchLabels: {app: cache}}
  template:
    # Entries from after an undone update must not survive it, so the cache is stopped with the group.
    metadata: {labels: {app: cache, stead.dev/consistency-group: gitea}}
    spec:
      containers:
      - name: redis
        image: redis:7
        args: [redis-server, --save, ""]
        readinessProbe: {tcpSocket: {port: 6379}, periodSeconds: 2}
        volumeMounts: [{name: scratch, mountPath: /data}]
      volumes: [{name: scratch, emptyDir: {}}]
