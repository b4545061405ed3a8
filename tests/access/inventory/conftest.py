from pathlib import Path

import pytest

from tests.support.ssh_home import SshHome, create_ssh_home


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SshHome:
    return create_ssh_home(tmp_path, monkeypatch)
