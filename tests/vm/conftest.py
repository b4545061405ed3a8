"""One virtual machine for all tests, the measurements that they collect, and a lab with an emulated worker."""

import subprocess
import sys
from collections.abc import Iterator

import pytest

from stressor.lab import paths
from tests.e2e.access import FROM_CHECKOUT, Operator, start_profile
from tests.support import qemu
from tests.vm.guest import Guest
from tests.vm.node import join_vm_node


@pytest.fixture(scope="session")
def guest() -> Iterator[Guest]:
    def print_progress(text: str) -> None:
        print(text, file=sys.stderr)

    with qemu.run_vm(paths.resolve_lab_paths(), print_progress, qemu.VmSpec()) as host:
        yield Guest(host)


@pytest.fixture(scope="session")
def measurements() -> dict[str, object]:
    """Each test's measurements, by name."""
    return {}


@pytest.fixture(scope="module")
def operator(tmp_path_factory):
    """One control-plane node leaves more of the machine to the emulator."""
    yield Operator(start_profile("stock", "kubeadm", "--nodes", "1"), tmp_path_factory.mktemp("node"))
    subprocess.run((*FROM_CHECKOUT, "lab", "down"), check=True)


@pytest.fixture(scope="module")
def node(operator):
    with join_vm_node(operator.lab, operator.folder) as node:
        operator.succeed("init", "--no-bystanders", "the stock lab has no other cluster")
        operator.succeed("preflight", "--prepare")
        yield node
