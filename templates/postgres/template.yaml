description: PostgreSQL with Patroni and pgBackRest
replicas: {default: 3, min: 1, max: 9}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 256Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password]
parameters:
  version:
    description: the major version, 16 or 17
    default: "17"
    pattern: 16|17
