# Configurations, manifests, layers and registries. case.rs describes the fields.

# Go's JSON decoder.
- name: lower-case-user
  config: '{"user": "1000"}'
  script: id -u
  result: '1000'
- name: camel-case-entrypoint
  config: '{"EntryPoint": ["echo", "$A"], "cmd": ["b"]}'
  result: $A b
- name: repeated-fields
  config: '{"User": "0", "user": "web", "User": null},"Config": {"Env": ["A=1"]}'
  script: id -u; echo $A
  result: 1000; 1
- name: nulls
  config: '{"Labels": {"a": null}, "Volumes": {"/data": null}, "ExposedPorts": null, "Cmd": ["echo", "a", null, "b"]}'
  result: a  b
- name: null-config
  config: 'null'
  script: id -u
  result: '0'
- name: capitalized-documents
  replace: {'"rootfs"': '"RootFS"', '"layers":': '"Layers":', '"digest"': '"Digest"', '"config"': '"Config"'}
  config: '{"Cmd": ["echo", "started"]}'
  result: started
- name: null-annotation
  replace: {'"size"': '"annotations":{"a":null},"size"'}
  script: echo started
  result: started
- name: number-as-user
  config: '{"user": 1000}'
  script: id -u
  result: refused
- name: string-as-command
  config: '{"Cmd": "echo"}'
  result: refused

# Commands.
- name: cleared-entrypoint
  config: '{"Entrypoint": [""], "Cmd": ["echo", "cmd"]}'
  result: cmd
- name: cleared-entrypoint-with-args
  config: '{"Entrypoint": [""], "Cmd": ["echo", "cmd"]}'
  args: [echo, args]
  result: args
- name: only-cleared-entrypoint
  config: '{"Entrypoint": [""]}'
  result: refused
- name: empty-argument
  config: '{"Entrypoint": ["sh", "-c", "echo $#", "sh"], "Cmd": [""]}'
  result: '1'

# Users.
- name: user-by-name
  config: '{"User": "web"}'
  script: id -u; id -G; echo $HOME
  result: 1000; 1001 50; /home/web
- name: user-without-entry
  config: '{"User": "4711"}'
  script: id -u; id -g; echo $HOME
  result: 4711; 0; /
# The kubelet passes only the user to containerd.
- name: group-by-name
  config: '{"User": "4711:staff"}'
  script: id -u; id -g
  result: 4711; 0
  stead: 4711; 50
- name: unknown-user
  config: '{"User": "absent"}'
  script: id -u
  result: refused
- name: passwd-behind-link
  config: '{"User": "app"}'
  layers: [['nix/passwd = app:x:7:8::/app:/bin/sh', etc/passwd -> /nix/passwd]]
  script: id -u; id -g; echo $HOME
  result: 7; 8; /app

# Layers.
- name: absolute-and-dotted-names
  layers: [[./, /srv/a = a, ./srv//b = b]]
  script: cat /srv/a /srv/b
  result: a; b
- name: repeated-entry
  layers: [[file = first, file = second]]
  script: cat /file
  result: second
- name: whiteouts
  layers: [[a/, a/old, b/, b/old, b/kept], [a/, a/new, a/.wh..wh..opq, b/.wh.old]]
  script: ls -A /a; ls -A /b
  result: new; kept
- name: directory-replaces-link
  layers: [[usr/lib/old, lib -> usr/lib], [lib/, lib/new]]
  script: ls /lib; ls /usr/lib
  result: new; old
- name: file-below-link-of-lower-layer
  layers: [[usr/lib/old, lib -> usr/lib], [lib/new]]
  script: ls /lib/; ls /usr/lib
  result: new; old
- name: hard-link-to-lower-layer
  layers: [[old = text], [new => old]]
  script: cat /new
  result: refused
- name: empty-and-repeated-layers
  layers: [[file = a], [], [file = b], [], [file = a]]
  script: cat /file
  result: a

# Registries.
- name: redirect-to-token-challenge
  redirect: true
  script: echo started
  result: started
