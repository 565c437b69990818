#!/bin/bash
# Usage: connect.sh app|admin HOST [TOOL [ARGUMENTS]]. Runs kafka-TOOL.sh, logged in
# shellcheck disable=SC2154
set -eu
umask 077
. /scripts/common.sh
if [ "$1" = admin ]; then user=admin key=admin-password; else user=$(< /credentials/username) key=password; fi
# The second address also works while no broker is Ready
servers=$2:9092,$(host_of "$id"):9092
shift 2
[ $# -gt 0 ] || set -- topics --list
tool=${1#kafka-}
tool=${tool%.sh}
shift
if [ ! -x "/opt/kafka/bin/kafka-$tool.sh" ] || [[ $tool == server-* || $tool == run-class ]]; then
  tools=$(cd /opt/kafka/bin && printf '%s\n' kafka-*.sh | sed -E '/^kafka-(server-|run-class)/d; s/^kafka-|\.sh$//g')
  echo "unknown tool \"$tool\": use one of ${tools//$'\n'/, }" >&2
  exit 2
fi

# The file is deleted at once, so nothing remains after a kill. Its backslashes are unescaped twice
file=$(mktemp -p "$run")
exec 3< "$file"
cat > "$file" << END
security.protocol=SASL_SSL
ssl.truststore.type=PEM
ssl.truststore.location=$run/ca.crt
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
username="$user" password="$(sed 's/[\\"]/\\&/g; s/\\/\\\\/g' "/credentials/$key")";
END
rm "$file"
login=(--bootstrap-server "$servers" --command-config /dev/fd/3)
case $tool in
  dump-log | jmx | metadata-shell | replica-verification | storage) run_tool "$tool" "$@" ;;  # These have no login
  cluster) run_tool "$tool" "$@" "${login[@]}" ;;  # Its options follow the subcommand
  *) run_tool "$tool" "${login[@]}" "$@" ;;
esac
