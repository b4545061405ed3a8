"""One virtual machine for all tests, and the measurements that they collect."""

import sys
from collections.abc import Iterator

import pytest

from stressor.lab import paths
from tests.support import qemu
from tests.vm.guest import Guest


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
