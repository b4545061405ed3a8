"""The store on a real PostgreSQL, which this test starts (`make experiment NAME=postgres`)."""

import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from itertools import count
from pathlib import Path

import pytest

from stressor.track.history.db import BUSY_TIMEOUT_S, write_transaction
from stressor.track.history.store import open_store
from tests.track.history.contract import StoreContract

pytestmark = pytest.mark.evidence

OWNER = "postgres"
"""Created by Debian's package; the server refuses to run as root."""


def _run_as_owner(*argv: str) -> None:
    subprocess.run(("runuser", "-u", OWNER, "--", *argv), check=True, stdout=subprocess.DEVNULL)


@pytest.fixture(scope="module")
def server() -> Iterator[Path]:
    """The socket directory of a private server."""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), key=lambda path: int(path.parent.name))
    folder = Path(tempfile.mkdtemp(prefix="stressor-postgres-"))
    shutil.chown(folder, OWNER)
    data = str(folder / "data")
    control = (str(programs / "pg_ctl"), "-D", data, "-w")
    try:
        _run_as_owner(str(programs / "initdb"), "-D", data, "-A", "trust")
        options = f"-c listen_addresses='' -c fsync=off -k {folder}"
        _run_as_owner(*control, "-o", options, "-l", str(folder / "log"), "start")
        folder.chmod(0o755)
        yield folder
        _run_as_owner(*control, "-m", "fast", "stop")
    finally:
        shutil.rmtree(folder)


@pytest.fixture(scope="module")
def numbers() -> Iterator[int]:
    return count()


@pytest.fixture
def new_location(server: Path, numbers: Iterator[int]) -> str:
    name = f"history{next(numbers)}"
    _run_as_owner("createdb", "-h", str(server), name)
    return f"postgresql://{OWNER}@/{name}?host={server}"


@pytest.fixture
def location(new_location: str) -> str:
    with open_store(new_location):
        return new_location


class TestPostgres(StoreContract):
    """The store contract on PostgreSQL."""

    def test_write_transaction_has_a_lock_timeout(self, location: str) -> None:
        with open_store(location) as store, write_transaction(store.engine) as connection:
            timeout = connection.exec_driver_sql("SHOW lock_timeout").scalar()
        assert timeout == f"{BUSY_TIMEOUT_S:.0f}s"
