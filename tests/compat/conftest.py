import pytest

from tests.compat.workspace import RELEASE, open_workspace


@pytest.fixture
def release():
    """The release whose files are in the workspace. Parametrize a test by this name to choose another."""
    return RELEASE


@pytest.fixture
def workspace(tmp_path, release):
    with open_workspace(tmp_path / "work", release=release) as opened:
        yield opened
