import shutil

import pytest

_HOST_PROGRAMS = (
    "sh awk cat cp df dirname grep gzip head mkfifo mktemp rm sed sleep stat sync tail touch uname"
).split()


@pytest.fixture
def isolated_path(tmp_path_factory, monkeypatch):
    """A PATH without this machine's own container tools."""
    folder = tmp_path_factory.mktemp("bin")
    for name in _HOST_PROGRAMS:
        (folder / name).symlink_to(shutil.which(name))
    monkeypatch.setenv("PATH", str(folder))
    return folder
