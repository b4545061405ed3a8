"""Run another kubelet release on one worker of the running `stock` lab.

    python -m tests.support.kubelet_release 1.33.4 [HOST]
    python -m tests.support.kubelet_release restore [HOST]

A systemd drop-in starts conda-forge's build in place of the lab's kubelet. The kubelet's configuration stays as it is.
"""

import argparse
import json
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from stressor.base.common.polling import poll_while
from stressor.lab import binaries, golang
from stressor.lab.cluster import run_kubectl
from stressor.lab.components import Component, LabNode
from stressor.lab.errors import LabError
from stressor.lab.faults import RunningLab
from stressor.lab.host import run_in_host
from stressor.lab.paths import LabPaths, resolve_lab_paths
from stressor.lab.state import LabState
from stressor.lab.versions import CONDA_PINS

DEFAULT_WORKER = "worker-a"
PINS = {pin.version: pin for pin in CONDA_PINS.values()}
_UNIT = "etc/systemd/system/kubelet.service"
_DROP_IN = f"{_UNIT}.d/release.conf"
_LAB_KUBELET = "/usr/bin/kubelet"
_READY_LIMIT_S = 120.0


def obtain_kubelet(paths: LabPaths, version: str) -> Path:
    """Return the cached kubelet of a version such as 1.33.4. Download it if it is missing."""
    pin = PINS[version]
    programs = {program.name: program for program in golang.list_kubernetes_programs(pin.release)}
    kubelet = golang.get_binary_path(paths, programs["kubelet"])
    if not kubelet.exists():
        binaries.download_release(paths, pin, print)
    return kubelet


def find_worker(name: str = DEFAULT_WORKER) -> LabNode:
    """Return a worker of the running lab. Raises LabError."""
    paths = resolve_lab_paths()
    state = LabState.load(paths.state_file)
    if state is None:
        raise LabError("no lab is running: run `stressor lab up --profile stock`")
    host = RunningLab(state, paths).get_host(name)
    # An older kubelet on a control-plane node would also restart etcd and the API server.
    if not host.worker_only or state.layout.has_supervisor:
        raise LabError(f"{name} is not a worker with its own kubelet unit: use a worker of the stock lab")
    return LabNode(state, paths, host)


def render_drop_in(unit_text: str, executable: str) -> str:
    """Return a drop-in that runs the unit's command with another executable."""
    prefix = f"ExecStart={_LAB_KUBELET} "
    (command,) = [line for line in unit_text.splitlines() if line.startswith(prefix)]
    return f"[Service]\nExecStart=\nExecStart={executable} {command.removeprefix(prefix)}\n"


def describe_mismatch(node: dict[str, Any], release: str) -> str:
    """Return why a Node object is not Ready with the kubelet `release`, or ""."""
    reported = node["status"]["nodeInfo"]["kubeletVersion"]
    if reported != release:
        return f"it reports kubelet {reported}"
    statuses = {condition["type"]: condition["status"] for condition in node["status"]["conditions"]}
    return "" if statuses.get("Ready") == "True" else "it is not Ready"


def _check_node(worker: LabNode, release: str) -> str:
    kubectl = Path(worker.state.record.facts["programs"]["kubectl"])
    try:
        output = run_kubectl(worker.paths, kubectl, "get", "node", worker.host.name, "-o", "json")
    except LabError as error:
        return str(error)
    return describe_mismatch(json.loads(output), release)


def _write_drop_in(worker: LabNode, version: str) -> None:
    root = worker.paths.get_root(worker.host)
    # The file keeps the name `kubelet`, by which stressor and the lab find the process.
    executable = f"opt/kubelet-{version}/kubelet"
    (root / executable).parent.mkdir(parents=True, exist_ok=True)
    shutil.copy(obtain_kubelet(worker.paths, version), root / executable)
    (root / _DROP_IN).parent.mkdir(exist_ok=True)
    (root / _DROP_IN).write_text(render_drop_in((root / _UNIT).read_text(), f"/{executable}"))


def install_kubelet(worker: LabNode, version: str) -> None:
    """Run kubelet `version` on the worker, and wait until its Node reports it and is Ready. Raises LabError.

    A kubelet of that version that is already running is not restarted.
    """
    release = f"v{version}"
    if worker.find_processes(Component.KUBELET) and not _check_node(worker, release):
        return
    is_lab_release = release == worker.state.record.releases.kubernetes
    if not is_lab_release:
        # A failed download must not leave the worker without a kubelet.
        obtain_kubelet(worker.paths, version)
    worker.stop_component(Component.KUBELET)
    if is_lab_release:
        (worker.paths.get_root(worker.host) / _DROP_IN).unlink(missing_ok=True)
    else:
        _write_drop_in(worker, version)
    # A kubelet does not start if another release wrote these checkpoints in another format.
    remove_checkpoints = ["find", "/var/lib/kubelet", "-maxdepth", "1", "-name", "*_pods_state", "-delete"]
    run_in_host(worker.state, worker.host, remove_checkpoints)
    run_in_host(worker.state, worker.host, ["systemctl", "daemon-reload"])
    worker.start_component(Component.KUBELET)
    if problem := poll_while(lambda: _check_node(worker, release), _READY_LIMIT_S, 1.0):
        raise LabError(
            f"{worker.host.name} was not Ready with kubelet {release} within {_READY_LIMIT_S:g} s ({problem}): "
            "see `journalctl -u kubelet` on it"
        )


def restore_kubelet(worker: LabNode) -> None:
    """Run the lab's own kubelet on the worker again."""
    install_kubelet(worker, worker.state.record.releases.kubernetes.removeprefix("v"))


@contextmanager
def restore_kubelet_afterwards(worker: LabNode) -> Iterator[None]:
    try:
        yield
    finally:
        restore_kubelet(worker)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("version", choices=[*PINS, "restore"])
    parser.add_argument("host", nargs="?", default=DEFAULT_WORKER)
    options = parser.parse_args()
    try:
        worker = find_worker(options.host)
        if options.version == "restore":
            restore_kubelet(worker)
        else:
            install_kubelet(worker, options.version)
    except LabError as error:
        sys.exit(str(error))
    print(f"{options.host} is Ready with the requested kubelet")


if __name__ == "__main__":
    main()
