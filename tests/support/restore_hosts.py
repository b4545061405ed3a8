"""Runs a printed restore procedure on real etcd members.

etcd, its tools and the file commands are real. The kubelet, systemctl, pgrep, scp, kubectl and stressor are imitations,
and each host's /etc is a directory.
"""

import contextlib
import os
import re
import signal
import subprocess
import threading
from dataclasses import dataclass

from stressor.etcd.model import Distro

MANIFESTS = ("etcd.yaml", "kube-apiserver.yaml", "kube-controller-manager.yaml", "kube-scheduler.yaml")
IMITATIONS = {
    "systemctl": """case $* in
        'stop etcd.service') rm -f "$ETC/active" ;;
        start*etcd.service) ! grep -rq Assert "$ETC/systemd" && touch "$ETC/active" ;;
    esac""",
    "pgrep": '[ -e "$ETC/kubernetes/manifests/$2.yaml" ]',
    "scp": '[ "$1" != -3 ] || shift; cp "${1#root@*:}" "${2#root@*:}"',
    "kubectl": "true",
    "stressor": "true",
}


@dataclass
class PrintedStep:
    hosts: list[str]
    is_optional: bool
    text: str


def parse_printed_steps(output):
    """Split the output of `stressor recover` into numbered steps, each with its comment and line breaks."""
    steps = []
    for text in re.split(r"(?m)^(?=    # \d+\. )", output)[1:]:
        names = re.match(r"    # \d+\. ([^:]+):", text.replace("\n    # ", " "))[1].split(", ")
        hosts = [name for name in names if re.fullmatch(r"n\d", name)]
        is_optional = any(name.startswith(("only if", "later")) for name in names)
        steps.append(PrintedStep(hosts or ["operator"], is_optional, text))
    return steps


class RestoreHosts:
    """The hosts of the members. Each runs etcd while it has a manifest (kubeadm) or an active unit (systemd)."""

    def __init__(self, etcds, folder, distro):
        self.etcds, self.folder, self.distro = etcds, folder, distro
        self.snapshot = folder / "backup.db"
        (folder / "bin").mkdir(parents=True)
        for name, script in IMITATIONS.items():
            (folder / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
            (folder / "bin" / name).chmod(0o700)
        for member in etcds.members:
            manifest_dir = folder / member.name / "kubernetes/manifests"
            manifest_dir.mkdir(parents=True)
            for name in MANIFESTS:
                (manifest_dir / name).touch()

    def run_step(self, step):
        """Paste a step into a shell on each of its hosts. Raises CalledProcessError."""
        path = f"{self.folder}/bin:{self.etcds.program.parent}:{os.environ['PATH']}"
        for host in step.hosts:
            text = step.text.replace(" /etc/", ' "$ETC"/').replace("SNAPSHOT", str(self.snapshot))
            assert "/etc/" not in text
            env = {"PATH": path, "ETC": str(self.folder / host)}
            subprocess.run(("sh", "-c", text), env=env, cwd=self.folder, check=True, timeout=150)

    def run_required_steps(self, steps):
        for step in steps:
            if not step.is_optional:
                self.run_step(step)

    @contextlib.contextmanager
    def supervise(self, member):
        """Start `member` when the procedure starts it, after it has stopped it."""
        name = "kubernetes/manifests/etcd.yaml" if self.distro is Distro.KUBEADM else "active"
        switch = self.folder / member.name / name
        switch.touch()
        finished = threading.Event()

        def wait_for_switch(is_on):
            while switch.exists() != is_on and not finished.wait(0.02):
                pass
            return not finished.is_set()

        def follow_switch():
            if wait_for_switch(False):
                member.signal(signal.SIGTERM)
            if wait_for_switch(True):
                with self.etcds.restarted(member):
                    finished.wait()

        thread = threading.Thread(target=follow_switch)
        thread.start()
        try:
            yield
        finally:
            finished.set()
            thread.join()
