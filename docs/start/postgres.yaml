# A stock PostgreSQL 14, and an application that writes to it
apiVersion: v1
kind: Secret
metadata:
  name: postgres
stringData:
  password: swordfish
---
apiVersion: v1
kind: Service
metadata:
  name: postgres
spec:
  clusterIP: None
  selector:
    app: postgres
  ports:
  - port: 5432
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: postgres
spec:
  serviceName: postgres
  selector:
    matchLabels:
      app: postgres
  template:
    metadata:
      labels:
        app: postgres
    spec:
      containers:
      - name: postgres
        image: postgres:14
        env:
        - name: POSTGRES_PASSWORD
          valueFrom:
            secretKeyRef: {name: postgres, key: password}
        readinessProbe:
          exec:
            command: [pg_isready, --host=127.0.0.1, --username=postgres]
          periodSeconds: 2
        volumeMounts:
        - {name: data, mountPath: /var/lib/postgresql/data}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests:
          storage: 1Gi
---
# It logs the number of each order that a server has acknowledged. It tries the old host and then the new one, so it
# needs no restart
apiVersion: v1
kind: Pod
metadata:
  name: writer
spec:
  containers:
  - name: writer
    image: postgres:14
    env:
    - name: PGPASSWORD
      valueFrom:
        secretKeyRef: {name: postgres, key: password}
    - {name: PGUSER, value: postgres}
    - {name: PGCONNECT_TIMEOUT, value: "2"}
    command:
    - sh
    - -c
    - |
      trap exit TERM
      until psql -qh postgres -c 'create table if not exists orders (id serial primary key)'; do sleep 1; done 2> /dev/null
      order() { psql -qAth "$1" -c 'insert into orders default values returning id' 2> /dev/null; }
      while sleep 0.1; do order postgres || order shop; done
    readinessProbe:
      exec:
        command: [sh, -c, 'psql -h postgres -c "table orders limit 0" || psql -h shop -c "table orders limit 0"']
      periodSeconds: 2
