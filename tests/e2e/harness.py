"""The lab harness: runs stressor through its CLI, and scans hosts without using the guard's code."""

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

from stressor.access.ssh.base import Completed
from stressor.access.ssh.connect import connect
from stressor.access.state.lifeline import get_journal_path, get_state_dir
from stressor.base.model.hosts import Inventory, Role
from stressor.engine.journal.reader import read_journal
from stressor.lab.paths import IMAGE_REPOSITORY, PAUSE_TAG, resolve_lab_paths
from tests.support.inventories import load_inventory

PODLESS = ("apiserver", "etcd", "kubelet", "containerd", "cut", "freeze")
"""Faults after which a node that is Ready may not start pods yet."""

SCAN = """\
import os, sys
run, found = sys.argv[1], []
host = os.stat("/proc/1/ns/mnt").st_ino
for pid in filter(str.isdigit, os.listdir("/proc")):
    try:
        if os.stat(f"/proc/{pid}/ns/mnt").st_ino == host:
            continue
        state = open(f"/proc/{pid}/stat").read().rpartition(")")[2].split()[0]
        environ = open(f"/proc/{pid}/environ", "rb").read().split(b"\\0")
        mounts = open(f"/proc/{pid}/mountinfo").read()
        comm = open(f"/proc/{pid}/comm").read().strip()
    except OSError:
        continue
    marked = f"STRESSOR_RUN={run}".encode() in environ or f"/stressor-{run} " in mounts
    if marked and state != "Z":
        found.append(f"{pid}:{comm}")
print(" ".join(found))
"""
"""Lists marked processes, independently of the guard."""


@dataclass(slots=True)
class LabHarness:
    """A running lab. `state` overrides the state directory, and `wrapper` prefixes every stressor command."""

    inventory_path: Path
    inventory: Inventory
    state: Path | None = None
    wrapper: tuple[str, ...] = ()

    @classmethod
    def from_lab(cls) -> LabHarness:
        path = get_state_dir(os.environ) / "lab" / "inventory.yaml"
        return cls(path, load_inventory(path))

    @property
    def load_hosts(self) -> tuple[str, ...]:
        return tuple(host.name for host in self.inventory.list_hosts_with_role(Role.WORKER))

    def make_env(self, **more: str) -> dict[str, str]:
        state_env = {} if self.state is None else {"STRESSOR_STATE": str(self.state)}
        inventory_env = {"STRESSOR_INVENTORY": str(self.inventory_path)}
        return {**os.environ, **inventory_env, **state_env, **more}

    def ssh(self, host: str, *argv: str, deadline_s: float = 15.0) -> str:
        """Run `argv` on `host`; its stdout. Fails the test when it could not run."""
        remote = connect(self.inventory.get_host(host))
        try:
            outcome = remote.run(argv, deadline_s=deadline_s)
        finally:
            remote.close()
        assert isinstance(outcome, Completed), f"{host}: {outcome}"
        return outcome.stdout.decode()

    def list_marked_processes(self, host: str, run: str) -> tuple[str, ...]:
        """The live marked processes of `run` on `host`, as pid:comm."""
        return tuple(self.ssh(host, "python3", "-c", SCAN, run).split())

    def stressor(
        self, *args: str, timeout_s: float = 120.0, env: dict[str, str] | None = None
    ) -> subprocess.CompletedProcess[str]:
        """One stressor command, to its end."""
        return subprocess.run(
            (*self.wrapper, sys.executable, "-m", "stressor", *args),
            env=self.make_env() if env is None else env,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )

    def heal(self) -> None:
        """Undo all faults and wait until pods start again. A Ready kubelet can lag after an API outage."""
        if not resolve_lab_paths().faults_file.exists():
            return
        healed = self.stressor("lab", "heal").stdout
        up = self.stressor("lab", "up", timeout_s=300)
        assert up.returncode == 0, up.stderr
        if any(fault in healed for fault in PODLESS):
            self.wait_until_ready()

    def wait_until_ready(self) -> None:
        """Wait until controllers and kubelets work again, after the API was away."""
        with ThreadPoolExecutor() as pool:
            pod_starts = [pool.submit(self._await_pod, host) for host in self.load_hosts]
            self._await_controllers()
            for pod_start in pod_starts:
                pod_start.result()

    def kubectl(self, *argv: str, stdin: str | None = None) -> str:
        """The lab's kubectl, as its administrator."""
        done = self._kubectl(argv, stdin)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def _kubectl(self, argv: Sequence[str], stdin: str | None) -> subprocess.CompletedProcess[str]:
        lab = resolve_lab_paths()
        program = json.loads((lab.state / "lab.json").read_text())["facts"]["programs"]["kubectl"]
        return subprocess.run(
            (program, "--kubeconfig", str(lab.kubeconfig), *argv),
            input=stdin,
            capture_output=True,
            text=True,
            timeout=30,
            check=False,
        )

    def _kubectl_with_retry(self, *argv: str, stdin: str | None = None) -> str:
        """Run an idempotent kubectl command with retries, because a recovering API may refuse requests."""
        errors: list[str] = []

        def try_once() -> str | None:
            done = self._kubectl(("--request-timeout=10s", *argv), stdin)
            errors.append(done.stderr)
            return done.stdout if done.returncode == 0 else None

        return wait_for(try_once, 60.0, lambda: errors[-1])

    def _await_controllers(self) -> None:
        """A run needs its namespace's service account and quota. Each controller's watch has its own back-off."""
        name = f"settled-{time.time_ns()}"
        namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}}
        self._kubectl_with_retry("apply", "-f", "-", stdin=json.dumps(namespace))
        metadata = {"name": "settled", "namespace": name}
        quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": metadata, "spec": {"hard": {"pods": 1}}}
        account_query = ("get", "serviceaccount", "default", "-n", name, "--ignore-not-found", "-o", "name")
        quota_query = ("get", "resourcequota", "settled", "-n", name, "-o", "jsonpath={.status.hard}")
        try:
            self._kubectl_with_retry("apply", "-f", "-", stdin=json.dumps(quota))
            wait_for(lambda: self._kubectl_with_retry(*account_query) or None, 120.0, lambda: name)
            wait_for(lambda: self._kubectl_with_retry(*quota_query) or None, 120.0, lambda: name)
        finally:
            self._kubectl_with_retry("delete", "namespace", name, "--ignore-not-found", "--wait=false")

    def _await_pod(self, node: str) -> None:
        name = f"settled-{node}"
        pod = {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name},
            "spec": {
                "nodeSelector": {"kubernetes.io/hostname": node},
                "restartPolicy": "Never",
                "containers": [{"name": "pause", "image": f"{IMAGE_REPOSITORY}/pause:{PAUSE_TAG}"}],
            },
        }
        self._kubectl_with_retry("apply", "-n", "default", "-f", "-", stdin=json.dumps(pod))
        query = ("get", "pod", name, "-n", "default", "-o", "jsonpath={.status.phase}")
        try:
            wait_for(lambda: self._kubectl_with_retry(*query) == "Running" or None, 120.0, lambda: node)
        finally:
            flags = ("--ignore-not-found", "--grace-period=0", "--force", "--wait=false")
            self._kubectl_with_retry("delete", "pod", name, "-n", "default", *flags)

    def start(self, phases: Path, *options: str, log: Path, nodes: tuple[str, ...] = (), program=()) -> RunProcess:
        """Start `stressor run` and wait until it has named its run. `program` replaces the checkout's command."""
        program = program or (sys.executable, "-m", "stressor")
        with log.open("wb") as file:
            process = subprocess.Popen(
                (*self.wrapper, *program, "run", str(phases), *options),
                env=self.make_env(),
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                start_new_session=True,
            )
        run = RunProcess(self, process, log, nodes)
        run.name = wait_for(run.find_name, 60.0, run.read_output)
        return run


@dataclass(slots=True)
class RunProcess:
    """A `stressor run` that was started."""

    bed: LabHarness
    process: subprocess.Popen[bytes]
    log: Path
    nodes: tuple[str, ...] = ()
    name: str = field(default="", init=False)

    def read_output(self) -> str:
        return self.log.read_text(errors="replace")

    def find_name(self) -> str | None:
        """Return the run ID once it is printed. Fail if the run exits first."""
        ended = self.process.poll() is not None
        result = self._parse_name()
        assert result is not None or not ended, f"the run never began:\n{self.read_output()}"
        return result

    def _parse_name(self) -> str | None:
        result = re.search(r"^RUN (\S+)", self.read_output(), re.MULTILINE)
        return None if result is None else result.group(1)

    def read_records(self) -> Iterator[dict[str, object]]:
        """The journal's records so far."""
        path = get_journal_path(get_state_dir(self.bed.make_env()), self.name)
        for record in read_journal(path).records if path.exists() else ():
            yield {"t": record.t, "kind": record.kind, "data": record.data}

    def list_kinds(self) -> tuple[str, ...]:
        return tuple(str(record["kind"]) for record in self.read_records())

    def wait_kind(self, kind: str, limit_s: float) -> None:
        """Wait for a journal record of `kind`."""
        wait_for(lambda: kind in self.list_kinds() or None, limit_s, self.read_output)

    def wait_load(self, hosts: Sequence[str], limit_s: float = 60.0) -> None:
        """Wait until the independent scan sees the load on each of `hosts`."""
        for host in hosts:
            wait_for(partial(self._check_load_present, host), limit_s, self.read_output)

    def wait_loading(self, limit_s: float = 60.0) -> None:
        """Wait until both the run and the independent scan see load on every node."""
        wait_for(self._check_loading, limit_s, self.read_output)
        for host in self.nodes:
            assert self._check_load_present(host), f"the run saw load on {host}, and we do not"

    def wait_gone(self, hosts: Sequence[str], limit_s: float) -> float:
        """Wait until no marked process is left on any of `hosts`; how long that took."""
        began_s = time.monotonic()
        for host in hosts:
            left_s = limit_s - (time.monotonic() - began_s)
            wait_for(partial(self._check_load_absent, host), left_s, self.read_output)
        return time.monotonic() - began_s

    def _check_load_present(self, host: str) -> bool | None:
        assert self.process.poll() is None, f"the run has ended:\n{self.read_output()[-3000:]}"
        return True if self.bed.list_marked_processes(host, self.name) else None

    def _check_loading(self) -> bool | None:
        assert self.process.poll() is None, f"the run has ended:\n{self.read_output()[-3000:]}"
        return True if " LOAD   phase " in self.read_output() else None

    def _check_load_absent(self, host: str) -> bool | None:
        return None if self.bed.list_marked_processes(host, self.name) else True

    def signal(self, number: int) -> None:
        self.process.send_signal(number)

    def wait_for_exit(self, limit_s: float = 90.0) -> int:
        """Wait for its end; the exit code."""
        return self.process.wait(limit_s)

    def clean_up(self) -> None:
        """Kill the run if it is still running, and clean up after it."""
        if self.process.poll() is None:
            self.signal(signal.SIGCONT)
            self.signal(signal.SIGKILL)
            self.process.wait(10)
        if name := self.name or self._parse_name():
            self.bed.stressor("cleanup", "--run", name)


def wait_for[T](check: Callable[[], T | None], limit_s: float, describe: Callable[[], str]) -> T:
    """The first answer of `check` that is not None. Fails the test at `limit_s`."""
    end_s = time.monotonic() + limit_s
    while True:
        result = check()
        if result is not None:
            return result
        assert time.monotonic() < end_s, f"not within {limit_s:.1f} s; so far:\n{describe()[-3000:]}"
        time.sleep(0.1)
