import shutil

import pytest

from stressor.track.history.store import open_store


@pytest.fixture(scope="session")
def empty_store(tmp_path_factory):
    """Creating a database takes longer than most tests, so it is copied."""
    path = tmp_path_factory.mktemp("store") / "history.db"
    with open_store(str(path)):
        return path


@pytest.fixture
def store(tmp_path, empty_store):
    with open_store(str(shutil.copy(empty_store, tmp_path / "history.db"))) as database:
        yield database
