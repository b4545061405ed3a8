"""Crossover tables with units, and with columns that tell series apart."""

import json
import random

import pytest
from click.testing import CliRunner, Result

from stressor.base.errors import ConfigError
from stressor.track.psi.crossover.cli import crossover


def invoke_crossover(columns: str, list_cells, *args: str) -> Result:
    """`list_cells` returns the rest of each row of a host's period, given the effect, which is 0 or 1."""
    lines = [f"host,period,treatment,{columns}"]
    for host in range(12):
        for period in (1, 2):
            effect = (host + period) % 2
            lines += (f"h{host},{period},psi={effect},{cells}" for cells in list_cells(effect))
    return CliRunner().invoke(crossover, ["-", "--baseline", "psi=0", "-o", "json", *args], input="\n".join(lines))


@pytest.mark.parametrize(("columns", "separator"), [("value", " "), ("value,unit", ",")])
def test_values_in_different_units_are_converted(columns: str, separator: str) -> None:
    def list_cells(effect: int) -> list[str]:
        return [f"1.2{separator}s" if effect else f"{rng.randint(895, 905)}{separator}ms"]

    rng = random.Random(0)
    document = json.loads(invoke_crossover(columns, list_cells).stdout)
    assert document["value_unit"] == "s"
    assert document["result"].startswith("psi=1 adds 0.")


@pytest.mark.parametrize("column", ["metric", "device"])
def test_i12_average_that_hides_an_effect_in_one_series_is_refused(column: str) -> None:
    def list_cells(effect: int) -> list[str]:
        return [f"a,{5 + effect + rng.gauss(0, 0.1):.2f}", f"b,{rng.gauss(9000, 500):.2f}"]

    rng = random.Random(0)
    error = invoke_crossover(f"{column},value", list_cells).exception
    assert isinstance(error, ConfigError)
    assert f"pass --label {column} to average" in str(error)
    assert invoke_crossover(f"{column},value", list_cells, "--label", column).exit_code == 0


def test_series_that_agree_are_averaged() -> None:
    rng = random.Random(0)
    result = invoke_crossover(
        "cpu,value", lambda effect: [f"{cpu},{cpu + effect + rng.gauss(0, 0.1):.2f}" for cpu in range(4)]
    )
    assert (result.exit_code, json.loads(result.stdout)["ignored_columns"]) == (0, ["cpu"])
