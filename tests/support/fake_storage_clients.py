"""Fake `ceph`, `rbd` and `openstack` programs that print fixtures."""

import os
from pathlib import Path

import pytest

from tests.support.paths import FIXTURE_DIR

FIXTURES = FIXTURE_DIR
FSID = "2a0e1996-8aa5-495c-8bdd-02439f539d47"
CEPH = """\
case "$*" in
*" fsid") f=fsid ;;
*" osd pool ls detail") f=pools ;;
*" osd crush rule dump") f=rules ;;
*" osd tree") f=tree ;;
*" pg dump pgs_brief") f=pgs; echo "dumped pgs_brief" >&2 ;;
*" osd metadata") f=osds ;;
*" config dump") echo "[]"; exit ;;
*) echo "Error EINVAL: invalid command" >&2; exit 22 ;;
esac
cat "$fixtures/ceph/$f.json"
"""
RBD = """\
case "$*" in
*" config pool list --format=json "*) f=pool-config ;;
*" info --pool=volumes --image=volume-"*) f=clone ;;
*" info --pool=images --image=c3f6c1b8-"*) f=image ;;
*" --image=base "* | *" --image=volume-plain "* | *" --image=volume-etcd "*) f=images/plain ;;
*" --image=volume-clone "*) f=images/clone ;;
*" --image=volume-slow-data "*) f=images/slow-data ;;
*" --image=volume-ec-data "*) f=images/ec-data ;;
*" --image=volume-moving "*) f=images/moving ;;
*) echo "rbd: error opening image: (2) No such file or directory" >&2; exit 2 ;;
esac
cat "$fixtures/ceph/$f.json"
"""
OPENSTACK = """\
case "$*" in
*" server show -f json 0a1b2c3d-"*) f=server ;;
*" volume show -f json 70a07aa6-"*) f=volume ;;
*" volume backend pool list --long -f json") f=backend-pools ;;
*) echo "No server found" >&2; exit 1 ;;
esac
cat "$fixtures/openstack/$f.json"
"""


def install_fake_programs(folder: Path, patch: pytest.MonkeyPatch, **programs: str) -> Path:
    """Put shell scripts first on PATH. Return the file in which they log their arguments."""
    calls = folder / "calls"
    calls.touch()
    for name, script in programs.items():
        program = folder / name
        head = f'#!/bin/sh\\nfixtures="{FIXTURES}"\\necho "{name} $*" >> "{calls}"\\n'
        program.write_text(head.replace("\\n", "\n") + script)
        program.chmod(0o755)
    patch.setenv("PATH", os.pathsep.join((str(folder), "/usr/bin", "/bin")))
    return calls


def make_host_root(folder: Path, patch: pytest.MonkeyPatch) -> Path:
    """Give mounts.sh an empty /proc, /etc and /var, so that it sees no etcd of this machine."""
    root = folder / "root"
    (root / "proc/1").mkdir(parents=True)
    (root / "proc/1/comm").write_text("systemd\n")
    patch.setattr("stressor.safety.storage.mounts.HOST_ROOT", str(root))
    return root
