"""A directory that imitates a node's container runtime, for the real host scripts to run against."""

import os
import stat
from dataclasses import dataclass
from pathlib import Path

from stressor.access.ssh.local import LocalRemote
from stressor.base.model.hosts import Host, Transport
from stressor.load.image.runtime import NodeRuntime

IMAGE = "localhost/stressor-load:1"
LAYOUTS = {
    "kubeadm": ("usr/local/bin/ctr", "run/containerd/containerd.sock"),
    "rke2": ("var/lib/rancher/rke2/bin/ctr", "run/k3s/containerd/containerd.sock"),
    "k3s": ("var/lib/rancher/k3s/data/current/bin/ctr", "run/k3s/containerd/containerd.sock"),
    "cri-o": ("usr/local/bin/podman", "run/crio/crio.sock"),
}
_CLIENT = """\
#!/bin/sh
cd "ROOT" || exit 1
echo "$*" >>calls
[ -e down ] && exit 1
[ "$1" = --address ] && shift 4
case "$1 ${2:-}" in
"images ls") echo "REF TYPE DIGEST"; [ ! -e imported ] || echo "IMAGE manifest sha256:1" ;;
"image inspect") [ -e imported ] && echo sha256:1 ;;
"images rm") rm -f imported; touch removed ;;
"plugins ls") echo "   root   ROOT" ;;
"info --format") echo ROOT ;;
"images import" | "load ")
    echo $$ >importer.pid
    [ -e broken ] && { echo "ctr: no space left on device"; exit 1; }
    cat >received && cp received imported
    [ ! -e hangs ] || exec sleep 20 ;;
"run --rm") printf 'fio=fio-3.39\\nstress-ng=stress-ng, version 0.19.02\\niperf3=iperf 3.18 (cJSON 1.7.15)\\n' ;;
esac
"""


@dataclass(frozen=True)
class FakeNode:
    """The files `down`, `broken` and `hangs` in `root` inject faults. `imported` is the imported archive."""

    root: Path
    layout: str = "kubeadm"

    def __post_init__(self) -> None:
        client, socket = (self.root / path for path in LAYOUTS[self.layout])
        client.parent.mkdir(parents=True)
        client.write_text(_CLIENT.replace("ROOT", str(self.root)).replace("IMAGE", IMAGE))
        client.chmod(0o755)
        self.add_socket(socket)

    @staticmethod
    def add_socket(path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True)
        os.mknod(path, stat.S_IFSOCK | 0o600)

    def open_runtime(self) -> NodeRuntime:
        remote = LocalRemote(Host("node", (), transport=Transport.LOCAL))
        return NodeRuntime(remote, "cri-o://1.33" if self.layout == "cri-o" else "containerd://2", root=str(self.root))

    def read_calls(self) -> str:
        return (self.root / "calls").read_text()
