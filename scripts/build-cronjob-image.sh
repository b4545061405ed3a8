#!/bin/sh
# Build containers/cronjob.Containerfile from dist/, so that no registry is contacted: the base is the lab's root
# filesystem with a copy of .venv's Python, which must have a directory of its own, in /opt/python.
# Writes build/cronjob/image.tar, and build/cronjob/venv: the image's installation, for a systemd service on a lab node.
set -eu
cd "$(dirname "$0")/.."
out=$PWD/build/cronjob
rootfs=$(.venv/bin/python -c 'from stressor.lab import paths, rootfs; print(rootfs.get_rootfs_path(paths.resolve_lab_paths()))')
export BUILDAH_ISOLATION=chroot
run_buildah() { unshare --mount buildah --root "$out/store" --runroot "$out/run" "$@"; }

mkdir -p "$out"
run_buildah rm --all >/dev/null
if ! run_buildah inspect --type image localhost/base >/dev/null 2>&1; then
    run_buildah from --name base scratch
    run_buildah add --quiet base "$rootfs" /
    run_buildah add --quiet base "$(.venv/bin/python -c 'import sys; print(sys.base_prefix)')" /opt/python
    run_buildah config --env PATH=/opt/python/bin:/usr/local/bin:/usr/sbin:/usr/bin base
    run_buildah commit --quiet base base
fi
run_buildah build --layers --build-arg BASE=localhost/base -f containers/cronjob.Containerfile -t cronjob dist
rm -rf "$out/image.tar" "$out/venv"
run_buildah push --quiet localhost/cronjob "docker-archive:$out/image.tar:stressor.local/cronjob:1"
run_buildah from --name cronjob localhost/cronjob
run_buildah run --user 0 --volume "$out:/mnt" cronjob -- cp -a /opt/stressor /mnt/venv
