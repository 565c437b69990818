note: Traefik 3.7 from conda-forge, whose patch version can differ from the tag.
root:
  from: debian
conda:
  packages:
    v3.7.11: [traefik=3.7]
  programs: [traefik]
# The official image is Alpine with Traefik.
remove: [/usr/bin/bash, /usr/bin/openssl, /usr/bin/perl, /usr/sbin/gosu]
tags:
  v3.7.11: {}
config:
  entrypoint: [traefik]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  ports: [80/tcp]
