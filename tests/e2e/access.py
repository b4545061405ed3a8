"""An operator on a lab with an access profile, who has only that profile's home directory."""

import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from stressor.lab import faults
from stressor.lab import host as lab_host
from stressor.lab.fault_names import LabFault
from stressor.lab.faults import RunningLab
from stressor.lab.paths import resolve_lab_paths
from stressor.lab.state import LabState
from tests.e2e.harness import SCAN, LabHarness, wait_for
from tests.support.base_image import prepare_builder_environment

CONTROL_PLANE, WORKERS = ["cp-a", "cp-b", "cp-c"], ["worker-a", "worker-b"]
FROM_CHECKOUT = (sys.executable, "-m", "stressor")


def start_profile(profile, flavour="kubeadm", *options) -> RunningLab:
    up = (*FROM_CHECKOUT, "lab", "up", "--profile", profile, "--flavour", flavour, *options)
    subprocess.run(up, check=True, timeout=1500)
    paths = resolve_lab_paths()
    return RunningLab(LabState.load(paths.state_file), paths)


def start_stock_lab() -> LabHarness:
    start_profile("stock")
    lab = LabHarness.from_lab()
    if lab.stressor("preflight", "--only", "drill").returncode != 0:
        drill = lab.stressor("drill")
        assert drill.returncode == 0, drill.stdout
    return lab


@dataclass
class Operator:
    """Runs stressor in `folder`, without any of its options or variables. `transcript` has every finished command."""

    lab: RunningLab
    folder: Path
    program: tuple[str, ...] = FROM_CHECKOUT
    transcript: list[dict] = field(default_factory=list)

    def __post_init__(self):
        paths = self.lab.paths
        self.env = {"PATH": os.environ["PATH"], "HOME": str(paths.operator_home), "LC_ALL": "C.UTF-8"}
        self.env |= prepare_builder_environment(paths)
        # The image build installs packages, as this machine would.
        self.env |= {name: value for name, value in os.environ.items() if name.lower().endswith("_proxy")}
        if paths.agent_socket.exists():
            self.env["SSH_AUTH_SOCK"] = str(paths.agent_socket)

    def run(self, *argv, timeout_s=600.0):
        started_s = time.monotonic()
        result = subprocess.run(
            (*self.program, *argv),
            cwd=self.folder,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
        )
        took_s = round(time.monotonic() - started_s, 1)
        self.transcript.append({"command": " ".join(argv), "exit_code": result.returncode, "took_s": took_s})
        print(f"$ stressor {' '.join(argv)}\n{result.stderr}{result.stdout}[exit {result.returncode}, {took_s} s]")
        return result

    def succeed(self, *argv):
        result = self.run(*argv)
        assert result.returncode == 0, result.stderr + result.stdout
        return result.stdout

    def read_report(self):
        return json.loads(self.succeed("report", "-o", "json"))

    def write_suite(self, kind, hold, **more):
        """Write a suite with one light phase on the workers."""
        params = {"workers": 1, "load": "20%"} | ({"bytes": "64MiB"} if kind == "soak" else {})
        phase = {"name": kind, "kind": kind, "placement": {"role": "worker"}, "params": params}
        suite = {"suite": "light", "baseline": "3s", "phases": [{**phase, "hold": hold, "deadline": "150s", **more}]}
        (self.folder / "light.yaml").write_text(json.dumps(suite))
        return "light.yaml"

    def list_loaded_hosts(self, run):
        """Scan every host from this machine, without SSH."""
        scan = ("python3", "-c", SCAN, run)
        hosts = self.lab.state.record.hosts
        return [host.name for host in hosts if lab_host.run_in_host(self.lab.state, host, scan).strip()]

    @contextmanager
    def start_load(self, suite) -> Iterator[tuple[subprocess.Popen, str]]:
        """Yield the process and ID of a run whose load has started. Heal the lab and end the run afterwards."""
        log = self.folder / "run.log"
        with log.open("wb") as output:
            argv = (*self.program, "run", suite)
            process = subprocess.Popen(
                argv, cwd=self.folder, env=self.env, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )

        def find_loading_run():
            text = log.read_text()
            assert process.poll() is None, text
            return re.search(r"^RUN (\S+)", text, re.MULTILINE)[1] if " LOAD   phase " in text else None

        try:
            yield process, wait_for(find_loading_run, 120.0, log.read_text)
        finally:
            faults.heal_faults(self.lab)
            if process.poll() is None:
                process.terminate()
            process.wait(120)
            print(f"$ stressor run {suite}\n{log.read_text()}[exit {process.returncode}]")


def abort_with_the_api_down(operator, suite, guarded):
    """Freeze every API server in mid-load. The abort must prove all `guarded` hosts, and the run must agree."""
    with operator.start_load(suite) as (process, run):
        assert operator.list_loaded_hosts(run)
        faults.inject_fault(operator.lab, LabFault.APISERVER, "all", None, frozen=True)
        result = json.loads(operator.succeed("abort", "-o", "json"))
        assert operator.list_loaded_hosts(run) == []
        assert {host["host"] for host in result["hosts"] if host["proven"]} >= set(guarded)
        faults.heal_faults(operator.lab)
        assert process.wait(120) == 99
    operator.succeed("cleanup", run)
