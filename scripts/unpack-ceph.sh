#!/bin/sh
# Download Debian's Ceph packages and unpack them into the cache directory, for tests/ceph.
# They are not installed: installing them may upgrade util-linux and mount, and adds system services.
# Safe to interrupt and to repeat.
set -eu

target=${STRESSOR_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/stressor}/ceph
[ ! -x "$target/usr/bin/ceph-mon" ] || exit 0

mkdir -p "$(dirname "$target")"
work=$(mktemp -d "$target.XXXXXX")
trap 'rm -rf "$work"' EXIT
trap 'exit 1' INT TERM
mkdir -p "$work/archives/partial" "$work/root"

apt-get update -qq
# --reinstall also downloads the named packages where they are installed. No lock is needed,
# because nothing outside of $work is written.
apt-get install -y -qq --download-only --reinstall --no-install-recommends \
    -o Debug::NoLocking=1 -o APT::Sandbox::User=root -o Dir::Cache::archives="$work/archives" \
    ceph-mon ceph-mgr ceph-osd ceph-base ceph-common ceph-mgr-modules-core
for package in "$work"/archives/*.deb; do
    dpkg-deb --extract "$package" "$work/root"
done
mv --no-target-directory "$work/root" "$target"
