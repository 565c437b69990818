#!/bin/sh
# Checks the installation below the prefix $1: the binary runs, and the licences and the SBOM name each kind of component.
set -eu

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

"$1/bin/stead" --help > /dev/null
cd "$1/share/doc/stead"
grep -q 'Apache License' LICENSE || fail "LICENSE is missing"
grep -q RBAC NOTICE || fail "NOTICE is missing"
for name in tokio kube preact rust-std glibc; do
    grep -q "^$name [0-9]" THIRD-PARTY-LICENSES || fail "$name has no licence text"
    grep -q "\"pkg:[a-z]*/$name@" sbom.cdx.json || fail "$name is not in the SBOM"
done
! grep proptest sbom.cdx.json || fail "the SBOM lists a dependency of tests"
