note: Prometheus 2.34 from conda-forge, whatever the tag says. Debian 12's build lacks Kubernetes service discovery.
repository: prom/prometheus
root:
  from: debian
conda:
  packages:
    v3.5.0: [prometheus=2.34]
  programs: [prometheus]
  # conda-forge has no promtool. It is a package of its own since Debian 13.
  after: |
    cd "$1"
    download() { apt-get download -qq -o APT::Sandbox::User=root "$1"; }
    download promtool 2>/dev/null || download prometheus
    dpkg-deb --fsys-tarfile ./*.deb | tar -x ./usr/bin/promtool
    rm ./*.deb
# The official image is BusyBox with these two programs.
remove: [/usr/bin/bash, /usr/bin/openssl, /usr/bin/perl, /usr/sbin/gosu]
tags:
  v3.5.0: {}
config:
  entrypoint: [prometheus]
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  ports: [9090/tcp]
