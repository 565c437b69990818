description: MySQL, as one server or a fixed primary with replicas
replicas: {default: 1, min: 1, max: 9}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 512Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password, replication-password]
parameters:
  binlog-days:
    description: the number of days to keep the binary log, from 1 to 999
    default: "7"
    pattern: "[1-9][0-9]{0,2}"
