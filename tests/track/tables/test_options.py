"""A table's text does not depend on its encoding."""

from pathlib import Path

import pytest

from stressor.track.tables.options import read_table_text

TABLES = {
    "euro-in-each-row": "time,cost\n" + "".join(f"{day},{day} €\n" for day in range(24)),
    "short": "time,coût €\n2026-03-01,0.00\n",
    "many-symbols": "time;mem [%];Dauer (µs)\r\n" + "".join(f"{day};${day}.1;$14.0\r\n" for day in range(8)),
    "declares-an-encoding": "# encoding: cp1252\ntime,Größe\n2026-03-01,1.5\n2026-03-02,1.6\n",
}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252"])
@pytest.mark.parametrize("name", TABLES)
def test_table_with_symbols_is_decoded_exactly(tmp_path: Path, name: str, encoding: str) -> None:
    path = tmp_path / "nights.csv"
    path.write_bytes(TABLES[name].encode(encoding))
    assert read_table_text(str(path)) == TABLES[name]
