services:
  web:
    image: busybox
    command: [sh, -c, "echo hello > /tmp/index.html && httpd -f -p 8000 -h /tmp"]
    ports: ["8080:8000"]
    depends_on: [db, cache]
    stop_grace_period: 1s
    labels:
      kompose.service.type: loadbalancer
  db:
    image: postgres:17
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: example
    expose: ["5432"]
    volumes: ["db-data:/var/lib/postgresql/data"]
    labels:
      kompose.volume.size: 1Gi
      kompose.service.healthcheck.readiness.test: pg_isready -h 127.0.0.1
      kompose.service.healthcheck.readiness.interval: 2s
      kompose.service.healthcheck.readiness.timeout: 10s
  cache:
    image: redis:7
    command: [redis-server, --appendonly, "yes"]
    expose: ["6379"]
    volumes: ["cache-data:/data"]
    labels:
      kompose.service.healthcheck.readiness.test: redis-cli -e ping
      kompose.service.healthcheck.readiness.interval: 2s
      kompose.service.healthcheck.readiness.timeout: 10s
volumes:
  db-data:
  cache-data:
