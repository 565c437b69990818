# Mounts, variables and directories of containers. case.rs describes the fields.

# Mounts inside a ConfigMap.
- name: volume-below-config-map
  mounts:
  - {path: /etc/app, configMap: {app.conf: "main\n"}}
  - {path: /etc/app/conf.d, configMap: {extra.conf: "extra\n"}}
  - {path: /etc/app/cache/v1}
  script: cat /etc/app/app.conf /etc/app/conf.d/extra.conf; touch /etc/app/cache/v1/x; ls /etc/app
  result: main; extra; app.conf; cache; conf.d
# The kubelet creates a directory even for a file.
- name: file-below-config-map
  mounts:
  - {path: /etc/app, configMap: {app.conf: "main\n"}}
  - {path: /etc/app/tls.key, configMap: {key: "secret\n"}, subPath: key}
  script: cat /etc/app/tls.key
  result: refused
  stead: secret
- name: mount-paths-are-cleaned
  mounts:
  - {path: /etc//app/, configMap: {app.conf: "main\n"}}
  - {path: /etc/app/./conf.d/, configMap: {extra.conf: "extra\n"}}
  script: cat /etc/app/app.conf /etc/app/conf.d/extra.conf
  result: main; extra
- name: relative-mount-path
  mounts: [{path: srv/app, configMap: {key: "k\n"}}]
  script: cat /srv/app/key
  result: k

# Mounts on symbolic links.
- name: file-on-dangling-link
  layers: [[etc/localtime -> /usr/share/zoneinfo/Etc/UTC]]
  mounts: [{path: /etc/localtime, configMap: {zone: "CET\n"}, subPath: zone}]
  script: cat /etc/localtime /usr/share/zoneinfo/Etc/UTC
  result: CET; CET
- name: directory-below-dangling-link
  layers: [[var/run -> ../run]]
  mounts: [{path: /var/run/secrets/app, configMap: {token: "t\n"}}]
  script: cat /run/secrets/app/token
  result: t
- name: resolv-conf-of-systemd
  layers: [[etc/resolv.conf -> ../run/systemd/resolve/stub-resolv.conf]]
  script: grep -c ' /run/systemd/resolve/stub-resolv.conf ' /proc/self/mountinfo
  result: '1'
- name: link-above-the-root
  layers: [[data -> ../../../srv/data]]
  mounts: [{path: /data, configMap: {row: "r\n"}}]
  script: cat /srv/data/row
  result: r
- name: link-loop
  layers: [[a -> b, b -> a]]
  mounts: [{path: /a}]
  script: echo started
  result: refused
- name: directory-on-file
  mounts: [{path: /etc/passwd}]
  script: echo started
  result: refused

# Variables.
- name: hostname-of-image
  config: '{"Env": ["HOSTNAME=0.0.0.0"]}'
  script: echo $HOSTNAME; tr '\0' '\n' < /proc/1/environ | grep -c ^HOSTNAME=
  result: 0.0.0.0; 1
- name: hostname-of-container
  config: '{"Env": ["HOSTNAME=0.0.0.0"]}'
  env: {HOSTNAME: own}
  script: tr '\0' '\n' < /proc/1/environ | grep ^HOSTNAME=
  result: HOSTNAME=own
- name: repeated-variable
  config: '{"Env": ["A=1", "PATH=/usr/bin", "A=2=3", "PATH=/bin"]}'
  script: tr '\0' '\n' < /proc/1/environ | grep -e ^A= -e ^PATH=
  result: PATH=/bin; A=2=3
- name: variable-without-value
  config: '{"Env": ["UNSET", "EMPTY="]}'
  script: tr '\0' '\n' < /proc/1/environ | grep -e ^UNSET -e ^EMPTY
  result: EMPTY=
- name: empty-home
  config: '{"User": "web", "Env": ["HOME="]}'
  script: tr '\0' '\n' < /proc/1/environ | grep ^HOME=
  result: HOME=/home/web

# Working directories.
- name: missing-working-directory
  config: '{"WorkingDir": "/srv/app/", "User": "web"}'
  script: pwd; stat -c '%a %u' .
  result: /srv/app; 755 0
# runc creates the targets of links only for mounts.
- name: working-directory-on-dangling-link
  config: '{"WorkingDir": "/app"}'
  layers: [[app -> /srv/current]]
  script: readlink /proc/self/cwd
  result: refused
  stead: /srv/current

# VOLUME. After EXDEV, mv copies and deletes, which the working directory reveals.
- name: rename-in-volume
  config: '{"Volumes": {"/data": {}}}'
  layers: [[data/, data/old/, data/old/row = r]]
  script: cd /data/old; mv /data/old /data/new; readlink /proc/self/cwd; cat row
  result: /data/new; r
- name: rename-in-volume-of-read-only-root
  config: '{"Volumes": {"/data/": {}}}'
  layers: [[data/, data/old/, data/old/row = r, data/archive/]]
  readOnlyRoot: true
  script: cd /data/old; mv /data/old /data/archive/new; readlink /proc/self/cwd; touch /x 2>&1
  result: '/data/archive/new; touch: /x: Read-only file system; exit 1'
- name: volume-on-dangling-link
  config: '{"Volumes": {"/data": {}}}'
  layers: [[data -> /var/lib/data]]
  readOnlyRoot: true
  script: touch /data/row; ls /var/lib/data
  result: row
- name: pod-volume-inside-volume
  config: '{"Volumes": {"/data": {}}}'
  layers: [[data/, data/seed]]
  mounts: [{path: /data/conf, configMap: {key: "k\n"}}]
  readOnlyRoot: true
  script: touch /data/row; ls /data; cat /data/conf/key
  result: conf; row; seed; k
# stead never mounts over a pod's volume, where the data would be lost with the container.
- name: volume-inside-pod-volume
  config: '{"Volumes": {"/srv/db/data": {}}}'
  layers: [[srv/db/data/seed]]
  mounts: [{path: /srv/db}]
  script: mkdir -p /srv/db/data; touch /srv/db/data/row; ls /srv/db/data
  result: row; seed
  stead: row
- name: volume-inside-pod-volume-through-link
  config: '{"Volumes": {"/var/db/data": {}}}'
  layers: [[srv/data/seed, var/db -> /srv]]
  mounts: [{path: /srv}]
  readOnlyRoot: true
  script: mkdir -p /srv/data; touch /srv/data/row; ls /srv/data
  result: row; seed
  stead: row
