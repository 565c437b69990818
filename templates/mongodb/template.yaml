description: a MongoDB replica set
replicas: {default: 3, min: 1, max: 7, odd: true}  # MongoDB allows seven voting members
size: {default: 10Gi, min: 2Gi}
memory: {default: 2Gi, min: 768Mi}
credentials: {username: app, database: app}
passwords: [password, admin-password, member-key]
