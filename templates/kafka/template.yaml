description: Apache Kafka with KRaft
replicas: {default: 3, min: 1, max: 32}
size: {default: 10Gi, min: 1Gi}
memory: {default: 2Gi, min: 768Mi}
credentials: {username: app}
passwords: [password, admin-password, cluster-id]
parameters:
  plaintext:
    description: whether clients in the cluster can connect without TLS, true or false
    default: "false"
    pattern: true|false
  ipv6:
    description: whether --expose also uses IPv6 addresses, true or false
    default: "true"
    existing: "false"
    pattern: true|false
  advertised-host:
    description: one of the values of --host, at which outside clients reach every broker
    pattern: "[a-z0-9.:-]+"
  move-rate:
    description: the MiB per second with which a broker sends or receives partitions that move
    default: "50"
    pattern: "[1-9][0-9]{0,4}"
reserved:
  (node|broker)\.id|process\.roles|controller\.(quorum\.(voters|bootstrap\.servers|auto\.join\.enable)|listener\.names):
    use --replicas to change the members
  broker\.rack: each broker's rack is its node, which spreads the replicas of a partition
  (advertised\.)?listeners|listener\.security\.protocol\.map|(security\.)?inter\.broker\.(listener\.name|protocol):
    use --expose, --host or --set plaintext
  (listener\.name\..*\.)?ssl\.((key|trust)store\..*|client\.auth|principal\.mapping\.rules): use --tls or --host
  authorizer\.class\.name|super\.users|allow\.everyone\.if\.no\.acl\.found|early\.start\.listeners:
    authorization is always on; grant permissions with `stead connect NAME --admin -- acls`
  (metadata\.)?log\.dirs?|cordoned\.log\.dirs: the template lays out the volume, and --replicas cordons brokers
  min\.insync\.replicas:
    Kafka stores it when the cluster is created; set it for a topic with `stead connect NAME -- configs`
fixes:
- a new broker takes the cluster ID from the other brokers, even if the Secret has another
