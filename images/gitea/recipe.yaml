note: Gitea and Git from conda-forge, without the official image's entrypoint and SSH.
repository: gitea/gitea
# Only a nightly test uses it.
on_demand: true
root:
  from: debian
conda:
  packages:
    1.25.4-rootless: [gitea=1.25.4]
    1.25.5-rootless: [gitea=1.25.5]
  programs: [gitea, git, git-receive-pack, git-upload-pack]
  after: |
    cd "$1"
    echo 'git:x:1000:1000::/var/lib/gitea/git:/bin/bash' >> etc/passwd
    echo 'git:x:1000:' >> etc/group
tags:
  1.25.4-rootless: {}
  1.25.5-rootless: {}
config:
  entrypoint: [gitea]
  user: "1000"
  env:
    PATH: /usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
  ports: [3000/tcp]
