description: MariaDB with Galera, where every member accepts writes
replicas: {default: 3, min: 1, max: 9, odd: true}
size: {default: 10Gi, min: 1Gi}
memory: {default: 1Gi, min: 512Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password]
