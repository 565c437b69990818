#!/bin/bash
# Writes the configuration of the broker and of its administrative tools
# shellcheck disable=SC2154
set -eu
umask 077
. /scripts/common.sh
. /scripts/service.sh

# Prints the address of this broker's own Service
external_address() {
  local service host=$EXTERNAL_HOST field=port
  service=$(api GET api/v1 "services/$NAME-broker-$id" | tr -d ' \n')
  [[ $service =~ \"spec\":(.*) ]] || return
  service=${BASH_REMATCH[1]}
  if [ "$EXPOSED" = NodePort ]; then
    field=nodePort host=${host:-$NODE_ADDRESS}
  elif [[ $service == *\"ip\":\"$NODE_ADDRESS\"* ]]; then  # Another node's address would fail with that node
    host=${host:-$NODE_ADDRESS}
  elif [[ $service =~ \"(ip|hostname)\":\"([^\"]+) ]]; then
    host=${host:-${BASH_REMATCH[2]}}
  fi
  [[ $host != *:* ]] || host=[$host]
  [[ $host && $service =~ \"$field\":([0-9]+) ]] && echo "$host:${BASH_REMATCH[1]}"
}

host=$(host_of "$id")
roles=broker listeners=INTERNAL://:9091,CLIENT://:9092 advertised=INTERNAL://$host:9091,CLIENT://$host:9092
[ "$id" -ge "$VOTERS" ] || roles+=,controller listeners+=,CONTROLLER://:9090 advertised+=,CONTROLLER://$host:9090
[ -z "${PLAINTEXT-}" ] || listeners+=,PLAIN://:9093 advertised+=,PLAIN://$host:9093
if [ -n "${EXPOSED-}" ]; then
  # A copy in another namespace may never get an address. A later one changes the certificate, which restarts the pod
  until address=$(external_address) || [ $SECONDS -gt 60 ]; do
    report "waiting for an external address of svc/$NAME-broker-$id"
    sleep 2
  done
  [ -n "$address" ] || echo "svc/$NAME-broker-$id has no external address, so outside clients cannot reach this broker"
  listeners+=,EXTERNAL://:9094 advertised+=,EXTERNAL://${address:-$host:9094}
fi

# All three files must come from one version of the Secret. Kafka reads only keys in PKCS#8
tls=$(readlink -f /tls/..data)
{ openssl pkey -in "$tls/tls.key"; cat "$tls/tls.crt"; } > "$run/tls.pem"
cp "$tls/ca.crt" "$run/ca.crt"
stores="ssl.keystore.type=PEM
ssl.keystore.location=$run/tls.pem
ssl.truststore.type=PEM
ssl.truststore.location=$run/ca.crt"
printf '%s\n' security.protocol=SSL "$stores" > "$run/admin.properties"

# The CA also signs the certificates of other Services, which get no permissions
login='scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;'
cat > "$run/server.properties" << END
node.id=$id
process.roles=$roles
broker.rack=$NODE
log.dirs=$volume/log
controller.quorum.voters=$(for ((n = 0; n < VOTERS; n++)); do echo "$n@$(host_of $n):9090"; done | paste -sd ,)
controller.listener.names=CONTROLLER
inter.broker.listener.name=INTERNAL
listeners=$listeners
advertised.listeners=$advertised
listener.security.protocol.map=CONTROLLER:SSL,INTERNAL:SSL,CLIENT:SASL_SSL,PLAIN:SASL_PLAINTEXT,EXTERNAL:SASL_SSL
$stores
listener.name.controller.ssl.client.auth=required
listener.name.internal.ssl.client.auth=required
ssl.principal.mapping.rules=RULE:^(?:.*,)?(CN=[^,]*).*\$/\$1/,DEFAULT
listener.name.client.$login
listener.name.plain.$login
listener.name.external.$login
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:CN=$NAME-tls;User:admin
$CONFIG
END
