"""Fixtures that restore the lab's state, and snapshots of what a lab can leave on the machine."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from stressor.lab import paths as lab_paths
from stressor.lab.state import LabState, read_start_time

UP_LIMIT_S = 3600
"""A cold build takes 15 minutes on 2 cores; a warm start under 90 s."""


@dataclass(frozen=True, slots=True)
class MachineSnapshot:
    """Resources that a lab could leave behind, by kind."""

    processes: frozenset[str]
    namespaces: frozenset[str]
    mounts: frozenset[str]
    cgroups: frozenset[str]
    interfaces: frozenset[str]
    loops: frozenset[str]


def _list_lab_processes() -> frozenset[str]:
    """List processes in the lab's cgroups, its slow disk and systemd-nspawn."""
    processes = set()
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                command = (entry / "cmdline").read_bytes().replace(b"\0", b" ").decode()
                groups = (entry / "cgroup").read_text()
            except OSError:
                continue
            started_by_lab = command.startswith("systemd-nspawn ") or "stressor.lab." in command
            # A zombie holds no resources.
            running = read_start_time(int(entry.name)) is not None
            if running and ("/lab-" in groups or started_by_lab):
                processes.add(f"{entry.name} {command}")
    return frozenset(processes)


def _list_lab_cgroups() -> frozenset[str]:
    return frozenset(
        cgroup
        for cgroup, _, _ in os.walk("/sys/fs/cgroup")
        if any(part.startswith(("lab-", "stressor-lab")) for part in Path(cgroup).parts)
    )


def _list_mounts(prefixes: tuple[str, ...]) -> frozenset[str]:
    points = (line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines())
    return frozenset(point for point in points if point.startswith(prefixes))


def _list_loop_devices(prefixes: tuple[str, ...]) -> frozenset[str]:
    argv = ("losetup", "--list", "--noheadings", "--output", "BACK-FILE")
    listed = subprocess.run(argv, capture_output=True, text=True).stdout.splitlines()
    return frozenset(line for line in listed if line.strip().startswith(prefixes))


def snapshot_machine() -> MachineSnapshot:
    """Snapshot the machine. Only mounts and loop devices under the lab's paths count, as other tests make their own."""
    netns = Path("/run/netns")
    paths = lab_paths.resolve_lab_paths()
    prefixes = (str(paths.state), str(paths.cache), "/run/netns/stressor-", "/run/systemd/nspawn")
    return MachineSnapshot(
        processes=_list_lab_processes(),
        namespaces=frozenset(os.listdir(netns)) if netns.exists() else frozenset(),
        mounts=_list_mounts(prefixes),
        cgroups=_list_lab_cgroups(),
        interfaces=frozenset(os.listdir("/sys/class/net")),
        loops=_list_loop_devices(prefixes),
    )


@dataclass(frozen=True, slots=True)
class LabDriver:
    """Runs the lab's commands and reads its state."""

    paths: lab_paths.LabPaths

    def run_command(self, *args: str, check: bool = True) -> subprocess.CompletedProcess[str]:
        argv = (sys.executable, "-m", "stressor.lab", *args)
        result = subprocess.run(argv, capture_output=True, text=True, timeout=UP_LIMIT_S)
        assert result.returncode == 0 or not check, result.stdout + result.stderr
        return result

    @property
    def state(self) -> LabState:
        state = LabState.load(self.paths.state_file)
        assert state is not None
        return state

    @property
    def hosts(self) -> tuple[lab_paths.LabHost, ...]:
        return self.state.record.hosts

    def get_host(self, name: str) -> lab_paths.LabHost:
        return next(host for host in self.hosts if host.name == name)

    def is_up(self) -> bool:
        state = LabState.load(self.paths.state_file)
        return state is not None and state.record.phase == "up"

    def ssh(self, host: lab_paths.LabHost, command: str, limit_s: float = 10.0) -> str:
        options = (
            f"-oUserKnownHostsFile={self.paths.known_hosts}",
            "-oStrictHostKeyChecking=yes",
            "-oBatchMode=yes",
            f"-i{self.paths.client_key}",
        )
        argv = ("ssh", *options, f"root@{host.address}", command)
        result = subprocess.run(argv, capture_output=True, text=True, timeout=limit_s)
        return result.stdout

    def kubectl(self, *args: str) -> str:
        program = self.state.record.facts["programs"]["kubectl"]
        argv = (program, f"--kubeconfig={self.paths.kubeconfig}", *args)
        result = subprocess.run(argv, capture_output=True, text=True, timeout=60)
        assert result.returncode == 0, result.stderr
        return result.stdout


def wait_until(condition: Callable[[], bool], limit_s: float, description: str) -> None:
    """Poll every 100 ms, and fail with `description` after `limit_s`."""
    deadline = time.monotonic() + limit_s
    while not condition():
        assert time.monotonic() < deadline, f"not within {limit_s:g} s: {description}"
        time.sleep(0.1)


@pytest.fixture(scope="session")
def lab_as_found() -> Iterator[LabDriver]:
    """The lab in whatever state it is. That state is restored at the end."""
    lab = LabDriver(lab_paths.resolve_lab_paths())
    was_up = lab.is_up()
    yield lab
    lab.run_command("up" if was_up else "down")


@pytest.fixture
def lab(lab_as_found: LabDriver) -> Iterator[LabDriver]:
    """The lab, healthy before the test and healed after it."""
    lab_as_found.run_command("up")
    yield lab_as_found
    lab_as_found.run_command("heal")
