note: The base layer of images whose programs come from conda-forge. It has no tags, so it is not an image itself.
root:
  debian:
    packages: [gosu, numactl, openssl, procps, tzdata]
tags: {}
