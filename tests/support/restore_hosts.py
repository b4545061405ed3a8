"""Hosts on which a restore runs, printed or performed, with real etcd members.

etcd, its tools, the file commands and the kill of etcd are real. The kubelet, systemctl, the control plane, scp,
kubectl and `stressor abort` are imitations, and each host's /etc, /run and /var/lib are directories. Like a real one
that has started without an API server, the kubelet ignores a removed manifest.
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import threading
from dataclasses import dataclass

from stressor.access.ssh.base import Unreachable, UnreachableReason
from stressor.access.ssh.local import LocalRemote
from stressor.safety.etcd.model.readings import Distro

MANIFESTS = ("etcd.yaml", "kube-apiserver.yaml", "kube-controller-manager.yaml", "kube-scheduler.yaml")
CONTROL_PLANE_UNITS = ("kube-apiserver.service", "kube-controller-manager.service", "kube-scheduler.service")
_IS_RUNNING = """is_running() {
    [ -e "$ROOT/active/$1.service" ] && return
    [ -e "$ROOT/active/kubelet.service" ] && [ -e "$ROOT/etc/kubernetes/manifests/$1.yaml" ]
}"""
_ONLY_ETCD = 'case $* in *"etcd .*--initial-advertise-peer-urls="*) exec /usr/bin/{} "$@" ;; esac; exit 1'
IMITATIONS = {
    "systemctl": """verb=$1; shift
    for unit; do case $verb:$unit in
        show:*.service) case $* in
            *"-p ActiveState --"*) [ ! -e "$ROOT/active/$unit" ] || echo ActiveState=active ;;
            *) [ ! -e "$ROOT/units/$unit" ] || echo LoadState=loaded ;;
        esac ;;
        stop:*.service) rm -f "$ROOT/active/$unit" ;;
        start:*.service | restart:*.service)
            ! grep -qs Assert "$ROOT/etc/systemd/system/$unit.d/"*.conf && touch "$ROOT/active/$unit" || exit 1 ;;
    esac; done""",
    "pgrep": _ONLY_ETCD.format("pgrep"),
    "pkill": _ONLY_ETCD.format("pkill"),
    "scp": '[ "$1" != -3 ] || shift; cp "${1#root@*:}" "${2#root@*:}"',
    "kubectl": f"""{_IS_RUNNING}
    [ "${{ROOT##*/}}" = operator ] || is_running kube-apiserver || {{ echo "connection refused" >&2; exit 1; }}
    case $* in
        *"get jobs"*)
            printf 'stressor-old %s\\n' "load suspend=false" "over suspend=false Failed" "held suspend=true" ;;
        *"patch job"*)
            if is_running kube-controller-manager; then echo late; else echo suspended; fi >>"$ROOT/../jobs" ;;
        *"create configmap"*) [ ! -e "$ROOT/rejects-writes" ] || {{ echo "request timed out" >&2; exit 1; }} ;;
        *"get nodes"*) for host in "$ROOT"/../n?; do echo "node ${{host##*/}} ready=True"; done ;;
        *"get secrets"*) echo "a-listed-secret"
            [ ! -e "$ROOT/lacks-key" ] || {{ echo "no matching prefix found" >&2; exit 1; }} ;;
        *"/readyz"*) [ ! -e "$ROOT/not-ready" ] || {{ echo "[+]ping ok [-]etcd failed: withheld" >&2; exit 1; }} ;;
        *"kube-system get leases"*) for name in kube-controller-manager kube-scheduler; do
            if is_running $name && [ ! -e "$ROOT/../dead-$name" ]; then renewed=$(date +%s%N); else renewed=long-ago; fi
            echo "lease $name $renewed"
        done ;;
        *"get leases"*) for host in "$ROOT"/../n?; do
            if [ -e "$host/dead-kubelet" ]; then renewed=long-ago; else renewed=$(date +%s%N); fi
            echo "lease ${{host##*/}} $renewed"
        done ;;
    esac""",
    "stressor": "true",
}
_HOST_PATH = re.compile(r"(?<![\w.}-])/(etc|run/stressor|var/lib/stressor|root/\.kube)/")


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
    """The hosts of the members. Each runs etcd as a static pod (kubeadm) or as a unit (systemd)."""

    def __init__(self, etcds, folder, distro):
        self.etcds, self.folder, self.distro = etcds, folder, distro
        self.snapshot = folder / "backup.db"
        self.unreachable = set()
        self._create_programs(folder / "operator")
        for member in etcds.members:
            self._create_host(folder / member.name, member)

    def _create_programs(self, root):
        for name in ("bin", "active", "units"):
            (root / name).mkdir(parents=True)
        for name, script in IMITATIONS.items():
            (root / "bin" / name).write_text(f"#!/bin/sh\nROOT={shlex.quote(str(root))}\n{script}\n")
            (root / "bin" / name).chmod(0o700)
        for name in ("etcd", "etcdctl", "etcdutl"):
            (root / "bin" / name).symlink_to(self.etcds.program.with_name(name))

    def _create_host(self, root, member):
        self._create_programs(root)
        manifest_dir = root / "etc/kubernetes/manifests"
        manifest_dir.mkdir(parents=True)
        (root / "etc/kubernetes/admin.conf").touch()
        units = ["kubelet.service"]
        if self.distro is Distro.KUBEADM:
            for name in MANIFESTS:
                (manifest_dir / name).touch()
            version = subprocess.check_output((self.etcds.program, "--version"), text=True).split()[2]
            (manifest_dir / "etcd.yaml").write_text(
                f"    image: example.test/etcd:{version}-0\n    path: {member.data}\n"
            )
        else:
            units += ["etcd.service", *CONTROL_PLANE_UNITS]
        for unit in units:
            (root / "units" / unit).touch()
            (root / "active" / unit).touch()

    def list_running(self, host):
        """Return what the host's kubelet and systemd would run."""
        root = self.folder / host
        names = {path.stem for path in (root / "active").iterdir()}
        if "kubelet" in names:
            names |= {path.stem for path in (root / "etc/kubernetes/manifests").iterdir()}
        return sorted(names)

    def move_paths(self, host, text):
        """Return a command or script with the host's own directories and programs."""
        root = self.folder / host
        text = text.replace("PATH=/usr/sbin:", f"PATH={root}/bin:/usr/sbin:")
        return _HOST_PATH.sub(lambda match: f"{root}{match[0]}", text)

    def get_path(self, host):
        return f"{self.folder / host}/bin:{os.environ['PATH']}"

    def connect(self, host, _route):
        return HostRemote(host, self)

    def run_step(self, step):
        """Paste a step into a shell on each of its hosts. Raises CalledProcessError."""
        for host in step.hosts:
            text = self.move_paths(host, step.text.replace("\\\n", "")).replace("SNAPSHOT", str(self.snapshot))
            # The operator repeats a check until it passes.
            for attempts_left in reversed(range(10 if "repeat until" in text else 1)):
                env, is_last = {"PATH": self.get_path(host)}, attempts_left == 0
                if not subprocess.run(
                    ("sh", "-c", text), env=env, cwd=self.folder, check=is_last, timeout=150
                ).returncode:
                    break

    def run_required_steps(self, steps):
        """The printed steps assume a control plane of static pods, so every host gets their manifests."""
        for member in self.etcds.members:
            for name in MANIFESTS[1:]:
                (self.folder / member.name / "etc/kubernetes/manifests" / name).touch()
        for step in steps:
            if not step.is_optional:
                self.run_step(step)

    def destroy(self, member):
        """Kill the member and delete its data."""
        member.signal(signal.SIGKILL)
        shutil.rmtree(member.data / "member")

    @contextlib.contextmanager
    def supervise(self, member):
        """Start `member` when the procedure starts it, after it has stopped it."""
        finished = threading.Event()

        def wait_for_switch(is_on):
            while ("etcd" in self.list_running(member.name)) != is_on and not finished.wait(0.02):
                pass
            return not finished.is_set()

        def follow_switch():
            if wait_for_switch(False) and self.distro is not Distro.KUBEADM:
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


class HostRemote(LocalRemote):
    """Runs a command on this machine, with the directories and programs of one of `hosts`."""

    def __init__(self, host, hosts):
        super().__init__(host)
        self._hosts = hosts

    def run(self, argv, *, deadline_s, stdin=b""):
        name = self.host.name or "operator"
        if name in self._hosts.unreachable:
            return Unreachable(name, UnreachableReason.NO_ROUTE, "no route to host")
        moved = [self._hosts.move_paths(name, arg) for arg in argv]
        return super().run(("env", f"PATH={self._hosts.get_path(name)}", *moved), deadline_s=deadline_s, stdin=stdin)
