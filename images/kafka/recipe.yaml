note: Kafka from Maven Central on Debian's Java, with the user, paths and programs of the official image.
repository: apache/kafka
root:
  maven:
    artifacts:
      - org.apache.kafka:kafka_2.13:4.3.1
      - org.apache.kafka:kafka-tools:4.3.1
      - org.apache.kafka:kafka-shell:4.3.1
      - org.apache.logging.log4j:log4j-slf4j-impl:2.25.4
    debian:
      packages: [busybox, default-jre-headless, openssl, procps]
      # Use the official image's UID and GID, so that volumes and securityContexts are compatible.
      before: |
        echo 'appuser:x:1000:1000::/home/appuser:/bin/bash' >> "$1/etc/passwd"
        echo 'appuser:x:1000:' >> "$1/etc/group"
        mkdir -p "$1/usr/share/man/man1"  # Java's package links into it
      after: |
        cd "$1"
        umask 022
        cp -r --no-preserve=mode "$RECIPE"/files/* .
        mkdir -p opt/java opt/kafka/{config,libs}
        ln -s /usr/lib/jvm/default-java opt/java/openjdk
        cp "$JARS"/*.jar opt/kafka/libs
        grep -v '^#' "$RECIPE/tools.txt" | while read -r tool class; do
          printf '#!/bin/sh\nexec /opt/kafka/bin/kafka-run-class.sh %s "$@"\n' "$class" > "opt/kafka/bin/kafka-$tool.sh"
        done
        chmod +x opt/kafka/bin/* etc/kafka/docker/run

        # The official image has GNU's coreutils and procps, and BusyBox for the rest.
        rm usr/bin/{awk,cmp,diff,egrep,fgrep,find,grep,gzip,sed,sh,tar,xargs}
        for applet in $(chroot . busybox --list); do
          [ -e "usr/bin/$applet" ] || [ -L "usr/bin/$applet" ] || ln -s busybox "usr/bin/$applet"
        done

        install -d -o 1000 -g 1000 home/appuser mnt/shared/config usr/logs
        install -d -o 1000 -g 0 -m 775 etc/kafka/secrets var/lib/kafka var/lib/kafka/data
        # The class archive is valid only for jars with this time, and the layer keeps no later one.
        touch -d "@$SOURCE_DATE_EPOCH" opt/kafka/libs/*
        echo '127.0.0.1 localhost' > etc/hosts
        unshare --net --uts --pid --fork --mount-proc="$1/proc" chroot . bash -c "$(< "$RECIPE/archive-classes.sh")"
        chown -R 1000:1000 opt/kafka etc/kafka/docker
remove: [/usr/bin/perl]
tags:
  4.3.1: {}
config:
  cmd: [/etc/kafka/docker/run]
  user: appuser
  env:
    JAVA_HOME: /opt/java/openjdk
    LANG: C.UTF-8
    PATH: /opt/java/openjdk/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  volumes: [/etc/kafka/secrets, /mnt/shared/config, /var/lib/kafka/data]
  ports: [9092/tcp]
