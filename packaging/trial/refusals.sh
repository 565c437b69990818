#!/bin/sh
# Checks that install.sh installs nothing from a damaged, incomplete or ambiguous release.
set -eu

refuses() {
    expected=$1
    shift
    if output=$(sh /trial/release/install.sh --format archive "$@" 2>&1) ||
        ! echo "$output" | grep -q -e "$expected" || [ -e /usr/local/bin/stead ]; then
        echo "FAILED: install.sh $*: expected the error '$expected', got '$output'" >&2
        exit 1
    fi
}

cd "$(mktemp -d)"
name=stead-1.0+1-linux-$(uname -m).tar.gz
refuses 'cannot fetch ./SHA256SUMS' .
echo content > stead-1.0-linux-riscv64.tar.gz
sha256sum stead-* > SHA256SUMS
refuses 'lists 0 files' .

echo content > "$name"
sha256sum stead-* > SHA256SUMS
digest=$(sha256sum < SHA256SUMS)
/trial/busybox httpd -p 127.0.0.1:8080
mkdir bin
ln -s /trial/busybox bin/wget
PATH=$PATH:$PWD/bin
sh /trial/release/install.sh --format archive --dry-run --sha256 "${digest%% *}" http://127.0.0.1:8080/
refuses 'cannot fetch' http://127.0.0.1:8080/missing
refuses '--format zip is unknown' --format zip .
refuses '--sha256 needs a value' --sha256 '' .

echo damaged > "$name"
refuses "$name has the checksum" .
refuses "$name has the checksum" http://127.0.0.1:8080
sha256sum stead-* > SHA256SUMS
refuses 'SHA256SUMS has the checksum' --sha256 "${digest%% *}" .
sha256sum "$name" >> SHA256SUMS
refuses 'lists 2 files' .
sha256sum "$PWD/$name" > SHA256SUMS
refuses 'lists 0 files' .
