---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kompose.cmd: kompose convert -f compose.yaml --stdout
    kompose.service.healthcheck.readiness.interval: 2s
    kompose.service.healthcheck.readiness.test: redis-cli -e ping
    kompose.service.healthcheck.readiness.timeout: 10s
    kompose.version: 1.38.0 (HEAD)
  labels:
    io.kompose.service: cache
  name: cache
spec:
  ports:
    - name: "6379"
      port: 6379
      targetPort: 6379
  selector:
    io.kompose.service: cache

---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kompose.cmd: kompose convert -f compose.yaml --stdout
    kompose.service.healthcheck.readiness.interval: 2s
    kompose.service.healthcheck.readiness.test: pg_isready -h 127.0.0.1
    kompose.service.healthcheck.readiness.timeout: 10s
    kompose.version: 1.38.0 (HEAD)
    kompose.volume.size: 1Gi
  labels:
    io.kompose.service: db
  name: db
spec:
  ports:
    - name: "5432"
      port: 5432
      targetPort: 5432
  selector:
    io.kompose.service: db

---
apiVersion: v1
kind: Service
metadata:
  annotations:
    kompose.cmd: kompose convert -f compose.yaml --stdout
    kompose.service.type: loadbalancer
    kompose.version: 1.38.0 (HEAD)
  labels:
    io.kompose.service: web-tcp
  name: web-tcp
spec:
  ports:
    - name: "8080"
      port: 8080
      targetPort: 8000
  selector:
    io.kompose.service: web
  type: LoadBalancer

---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    kompose.cmd: kompose convert -f compose.yaml --stdout
    kompose.service.healthcheck.readiness.interval: 2s
    kompose.service.healthcheck.readiness.test: redis-cli -e ping
    kompose.service.healthcheck.readiness.timeout: 10s
    kompose.version: 1.38.0 (HEAD)
  labels:
    io.kompose.service: cache
  name: cache
spec:
  replicas: 1
  selector:
    matchLabels:
      io.kompose.service: cache
  strategy:
    type: Recreate
  template:
    metadata:
      annotations:
        kompose.cmd: kompose convert -f compose.yaml --stdout
        kompose.service.healthcheck.readiness.interval: 2s
        kompose.service.healthcheck.readiness.test: redis-cli -e ping
        kompose.service.healthcheck.readiness.timeout: 10s
        kompose.version: 1.38.0 (HEAD)
      labels:
        io.kompose.service: cache
    spec:
      containers:
        - args:
            - redis-server
            - --appendonly
            - "yes"
          image: redis:7
          name: cache
          ports:
            - containerPort: 6379
              protocol: TCP
          readinessProbe:
            exec:
              command:
                - redis-cli
                - -e
                - ping
            periodSeconds: 2
            timeoutSeconds: 10
          volumeMounts:
            - mountPath: /data
              name: cache-data
      restartPolicy: Always
      volumes:
        - name: cache-data
          persistentVolumeClaim:
            claimName: cache-data

---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  labels:
    io.kompose.service: cache-data
  name: cache-data
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 100Mi

---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    kompose.cmd: kompose convert -f compose.yaml --stdout
    kompose.service.healthcheck.readiness.interval: 2s
    kompose.service.healthcheck.readiness.test: pg_isready -h 127.0.0.1
    kompose.service.healthcheck.readiness.timeout: 10s
    kompose.version: 1.38.0 (HEAD)
    kompose.volume.size: 1Gi
  labels:
    io.kompose.service: db
  name: db
spec:
  replicas: 1
  selector:
    matchLabels:
      io.kompose.service: db
  strategy:
    type: Recreate
  template:
    metadata:
      annotations:
        kompose.cmd: kompose convert -f compose.yaml --stdout
        kompose.service.healthcheck.readiness.interval: 2s
        kompose.service.healthcheck.readiness.test: pg_isready -h 127.0.0.1
        kompose.service.healthcheck.readiness.timeout: 10s
        kompose.version: 1.38.0 (HEAD)
        kompose.volume.size: 1Gi
      labels:
        io.kompose.service: db
    spec:
      containers:
        - env:
            - name: POSTGRES_PASSWORD
              value: example
          image: postgres:17
          name: db
          ports:
            - containerPort: 5432
              protocol: TCP
          readinessProbe:
            exec:
              command:
                - pg_isready
                - -h
                - 127.0.0.1
            periodSeconds: 2
            timeoutSeconds: 10
          volumeMounts:
            - mountPath: /var/lib/postgresql/data
              name: db-data
      restartPolicy: Always
      volumes:
        - name: db-data
          persistentVolumeClaim:
            claimName: db-data

---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  labels:
    io.kompose.service: db-data
  name: db-data
spec:
  accessModes:
    - ReadWriteOnce
  resources:
    requests:
      storage: 1Gi

---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    kompose.cmd: kompose convert -f compose.yaml --stdout
    kompose.service.type: loadbalancer
    kompose.version: 1.38.0 (HEAD)
  labels:
    io.kompose.service: web
  name: web
spec:
  replicas: 1
  selector:
    matchLabels:
      io.kompose.service: web
  template:
    metadata:
      annotations:
        kompose.cmd: kompose convert -f compose.yaml --stdout
        kompose.service.type: loadbalancer
        kompose.version: 1.38.0 (HEAD)
      labels:
        io.kompose.service: web
    spec:
      containers:
        - args:
            - sh
            - -c
            - echo hello > /tmp/index.html && httpd -f -p 8000 -h /tmp
          image: busybox
          name: web
          ports:
            - containerPort: 8000
              protocol: TCP
      restartPolicy: Always
      terminationGracePeriodSeconds: 1

