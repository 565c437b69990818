#!/bin/bash
# The compiler of stead as it ships. A profile knows functions by their symbols, which end in a hash of what cargo says
# with `-C metadata`. That changes with each version and feature of whatever a crate depends on, however remotely, and
# then nothing is found in the profile. Here it says no more than tells the crates of one program apart.

# Build scripts and macros may have the same crate with other features, and are in no profile.
[[ " $* " == *" --target "* ]] || exec "$@"

# Cargo takes one of the versions that are compatible with each other, and ours have no second one.
case $CARGO_MANIFEST_DIR:$CARGO_PKG_VERSION in
"${0%/xtask/*}"/crates/*) version= ;;
*:0.0.*) version=$CARGO_PKG_VERSION ;;
*:0.*) version=0.$CARGO_PKG_VERSION_MINOR ;;
*) version=$CARGO_PKG_VERSION_MAJOR ;;
esac
words=()
for word; do
    [[ $word == metadata=* ]] && word="metadata=$CARGO_PKG_NAME@$version"
    words+=("$word")
done
exec "${words[@]}"
