"""File system helpers behave the same on every Python version."""

import os
from pathlib import Path

import pytest

from stressor.base.common.fs import create_memory_file, path_exists


def test_path_exists_raises_if_stat_fails_for_another_reason(tmp_path: Path) -> None:
    (file := tmp_path / "file").touch()
    assert [path_exists(path) for path in (file, tmp_path / "none", file / "none")] == [True, False, False]
    assert not path_exists(tmp_path / "a\0b")
    with pytest.raises(OSError, match="too long"):
        path_exists(tmp_path / ("x" * 300))


@pytest.mark.parametrize("lacking", [False, True])
def test_memory_file_works_with_and_without_os_memfd_create(monkeypatch: pytest.MonkeyPatch, *, lacking: bool) -> None:
    if lacking:
        monkeypatch.delattr(os, "memfd_create", raising=False)
    with open(create_memory_file("own"), "r+b") as file:
        assert os.readlink(f"/proc/self/fd/{file.fileno()}").startswith("/memfd:own")
        assert not os.get_inheritable(file.fileno())
    with pytest.raises(OSError, match="Invalid argument"):
        create_memory_file("x" * 300)
