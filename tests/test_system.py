"""File system helpers behave the same on every Python version."""

import os
from pathlib import Path

import pytest

from stressor.system import exists, memory_file


def test_what_cannot_be_looked_at_is_not_absent(tmp_path: Path) -> None:
    (file := tmp_path / "file").touch()
    assert [exists(one) for one in (file, tmp_path / "none", file / "none")] == [True, False, False]
    assert not exists(tmp_path / "a\0b")
    with pytest.raises(OSError, match="too long"):
        exists(tmp_path / ("x" * 300))


@pytest.mark.parametrize("lacking", [False, True])
def test_a_file_in_memory(monkeypatch: pytest.MonkeyPatch, *, lacking: bool) -> None:
    if lacking:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    with open(memory_file("own"), "r+b") as file:
        assert os.readlink(f"/proc/self/fd/{file.fileno()}").startswith("/memfd:own")
        assert not os.get_inheritable(file.fileno())
    with pytest.raises(OSError, match="Invalid argument"):
        memory_file("x" * 300)
