"""Reading this machine's available memory."""

import pytest

from stressor.base.common.meminfo import read_available_memory_bytes
from stressor.lab import requirements
from stressor.safety.etcd.restore import scratch
from stressor.safety.etcd.restore.model import RestoreRefused


@pytest.mark.parametrize(
    ("text", "size_bytes"),
    [("MemTotal:  4096 kB\nMemAvailable:  2048 kB\n", 2 * 2**20), ("MemTotal:  4096 kB\n", None)],
    ids=["present", "missing"],
)
def test_available_memory_is_in_bytes_and_is_unknown_if_missing(tmp_path, text, size_bytes):
    meminfo = tmp_path / "meminfo"
    meminfo.write_text(text)
    assert read_available_memory_bytes(meminfo) == size_bytes


def test_i11_snapshot_is_not_copied_to_memory_of_unknown_size(tmp_path, monkeypatch):
    monkeypatch.setattr(scratch, "read_available_memory_bytes", lambda: None)
    space = scratch.ScratchSpace(tmp_path, "use another directory", is_memory=True)
    with pytest.raises(RestoreRefused, match="available memory is unknown") as refusal:
        space.require_space(1)
    assert (refusal.value.code, refusal.value.next_step) == ("no-space", "use another directory")


def test_lab_is_refused_if_available_memory_is_unknown(monkeypatch):
    monkeypatch.setattr(requirements, "read_available_memory_bytes", lambda: None)
    (problem,) = requirements._check_memory()
    assert problem.startswith("available memory is unknown, 6 GiB needed")
