apiVersion: v1
kind: Secret
metadata: {name: gitea}
stringData:
  app.ini: |
    WORK_PATH = /var/lib/gitea
    [server]
    DISABLE_SSH = true
    [security]
    INSTALL_LOCK = true
    [service]
    DISABLE_REGISTRATION = true
    [repository]
    ROOT = /var/lib/gitea/repositories
    [database]
    DB_TYPE = postgres
    HOST = db:5432
    NAME = postgres
    USER = postgres
    PASSWD = `{{ required "set password" .Values.password }}`
    [cache]
    ADAPTER = redis
    HOST = redis://cache:6379/0
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: gitea}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Service
metadata: {name: gitea}
spec: {selector: {app: gitea}, ports: [{port: 3000}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gitea}
spec:
  # Two versions must not write to the volume at once.
  strategy: {type: Recreate}
  selector: {matchLabels: {app: gitea}}
  template:
    metadata: {labels: {app: gitea}}
    spec:
      enableServiceLinks: false
      securityContext: {fsGroup: 1000}
      containers:
      - name: gitea
        image: gitea/gitea:{{ .Values.version }}-rootless
        # Gitea adds generated keys to its configuration, so it needs a copy that it can write.
        command: [sh, -c, "cat /config/app.ini >/tmp/app.ini && exec gitea web --config /tmp/app.ini"]
        readinessProbe: {httpGet: {path: /api/healthz, port: 3000}, periodSeconds: 2, timeoutSeconds: 10}
        resources: {limits: {memory: 1Gi}}
        volumeMounts:
        - {name: data, mountPath: /var/lib/gitea}
        - {name: config, mountPath: /config}
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: gitea}}
      - {name: config, secret: {secretName: gitea}}
