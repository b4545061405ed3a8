import pytest

from tests.compat.workspace import open_workspace


@pytest.fixture
def workspace(tmp_path):
    with open_workspace(tmp_path / "work") as opened:
        yield opened
