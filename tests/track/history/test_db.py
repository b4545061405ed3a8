"""The database's name, which messages and advised commands show."""

from unittest.mock import Mock

import pytest
from sqlalchemy import make_url

from stressor.track.history.db import get_database_name


@pytest.mark.parametrize("location", ["ci:secret@127.0.0.1/history", "ci@127.0.0.1/history?password=secret"])
def test_name_of_a_postgresql_database_has_no_password(location: str) -> None:
    # A real engine needs psycopg, which is optional.
    name = get_database_name(Mock(url=make_url(f"postgresql://{location}")))
    assert name.endswith("@127.0.0.1/history")
    assert "secret" not in name
