"""The `stressor crossover` command."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from stressor.track.psi.crossover.cli import crossover
from tests.support.child_process import ROOT

HEADER = "host,period,treatment,value"
REPORTED = f"""{HEADER}
control,1,nopsi,78.05
test,1,psi,78.98
control,2,psi,78.25
test,2,nopsi,77.52
"""
"""Published means of two groups of four hosts."""


def run_crossover(text: str, *options: str) -> Result:
    return CliRunner().invoke(crossover, ["-", *options], input=text)


def build_table(group_size: int, blocks: int, effect: float = 1.0) -> str:
    """Host n of a group gains n/9 more from the treatment. The groups swap order from block to block."""
    lines = [
        f"{'ab'[late ^ block % 2]}{n},{period},{('on', 'off')[late ^ (period - 1)]},"
        f"{80 + (effect + n / 9 + block / 7) * (late == period - 1)},{block}"
        for block in range(blocks)
        for late in (0, 1)
        for n in range(group_size)
        for period in (1, 2)
    ]
    return "\n".join([f"{HEADER},block", *lines])


def test_one_host_per_group_shows_effects_but_is_inconclusive() -> None:
    completed = run_crossover(REPORTED)
    assert completed.exit_code == 6
    assert completed.stdout.splitlines() == [
        "CROSSOVER psi minus nopsi",
        "          2 hosts, 1 block, 4 values",
        "",
        "            value  95 % interval",
        "treatment   0.83   unknown",
        "period      0.63   unknown",
        "carry-over  0.2    unknown",
        "",
        "PERIOD    first period minus second period, regardless of the treatment",
        "CARRY     the residual effect of one treatment in the second period, minus that",
        "          of the other. It is compared between hosts, so only a large one is",
        "          detected, and not detecting one proves nothing",
        "RESULT    unknown: with one host per group no p below 1.0 is possible, whatever",
        "          is measured. Use at least 4 hosts per group, or 6 blocks",
    ]


@pytest.mark.parametrize(
    ("group_size", "blocks", "code", "result"),
    [
        (4, 1, 0, "on adds 1.167 (1.5% of 80) for hosts like these, statistically significant (p = 0.029"),
        (1, 6, 0, "on adds 1.357 (1.7% of 80) for these hosts, statistically significant (p = 0.031, exact)"),
        (2, 1, 6, "unknown: with 2 hosts per group no p below 0.33 is possible, whatever is measured"),
        (1, 5, 6, "unknown: with 5 blocks no p below 0.062 is possible, whatever is measured"),
    ],
)  # fmt: skip
def test_verdict_depends_on_number_of_hosts_and_blocks(group_size: int, blocks: int, code: int, result: str) -> None:
    completed = run_crossover(build_table(group_size, blocks), "--baseline", "off", "-o", "json")
    document = json.loads(completed.stdout)
    assert document["result"].startswith(result)
    assert (completed.exit_code, document["exit_code"]) == (code, code)
    assert (document["verdict"], document["blocks"]) == ("unknown" if code else "pass", blocks)
    assert document["beyond_chance"] is (None if code else True)


def test_small_effect_is_reported_as_not_significant() -> None:
    completed = run_crossover(build_table(5, 1, effect=-0.2), "--baseline", "off")
    assert completed.exit_code == 0
    assert "RESULT    no significant difference" in completed.stdout


def test_result_without_interval_does_not_mention_one() -> None:
    completed = run_crossover(
        f"{HEADER}\n" + "".join(f"{n},1,{'ab'[n % 2]},5\n{n},2,{'ba'[n % 2]},5\n" for n in range(8))
    )
    assert completed.stdout.endswith("RESULT    no significant difference (p = 1.0, exact)\n")


def test_same_order_in_every_block_is_inconclusive() -> None:
    lines = (f"a,1,on,{n}\na,2,off,0\nb,1,off,0\nb,2,on,{n}\n" for n in range(1, 7))
    text = "".join(line.replace("\n", f",{n}\n") for n, line in enumerate(lines))
    completed = run_crossover(f"{HEADER},block\n{text}")
    assert completed.exit_code == 6
    assert "RESULT    unknown: the same hosts had off first in every block" in completed.stdout


def test_excluded_hosts_and_ignored_columns_are_listed() -> None:
    text = f"{REPORTED}spare,1,psi,\nspare,2,nopsi,5\n".replace("value", "value,note", 1)
    completed = run_crossover(text.replace("\n", ",x\n").replace("note,x", "note"))
    assert "EXCLUDED  no value in one period: spare in block 1" in completed.stdout
    assert "IGNORED   columns note" in completed.stdout


def test_all_hosts_in_one_order_is_inconclusive() -> None:
    completed = run_crossover(f"{HEADER}\na,1,on,5\na,2,off,4\nb,1,on,5\nb,2,off,4\n", "-o", "json")
    document = json.loads(completed.stdout)
    assert (completed.exit_code, document["verdict"]) == (6, "unknown")
    assert "the treatment cannot be separated from time" in document["result"]
    assert [entry["host"] for entry in document["not_counted"]] == ["a", "b"]


def test_spreadsheet_encodings_are_read_and_missing_file_is_an_error(tmp_path: Path) -> None:
    file = tmp_path / "m.csv"
    file.write_bytes(b"\xef\xbb\xbf" + REPORTED.replace("\n", "\r\n").encode())
    assert CliRunner().invoke(crossover, [str(file)]).stdout == run_crossover(REPORTED).stdout
    missing = CliRunner().invoke(crossover, [f"{file}x"])
    assert str(missing.exception) == f"{file}x:1: cannot be read: No such file or directory"
    file.write_text(REPORTED, encoding="utf-16")
    assert CliRunner().invoke(crossover, [str(file)]).stdout == run_crossover(REPORTED).stdout


def test_documented_example_matches_output() -> None:
    """The example is from Senn, Cross-over Trials in Clinical Research, 2nd ed., chapter 3."""
    formoterol_first = "310 270 310 260 370 300 410 390 250 210 380 350 330 365"
    salbutamol_first = "370 385 310 400 380 410 290 320 260 340 90 220"
    drugs = ("formoterol", "salbutamol")
    lines = [
        f"{drugs[group]}{index // 2},{index % 2 + 1},{drugs[(group + index) % 2]},{value}"
        for group, values in enumerate((formoterol_first, salbutamol_first))
        for index, value in enumerate(values.split())
    ]
    output = run_crossover("\n".join([HEADER, *lines]), "--baseline", "salbutamol").stdout
    page = (ROOT / "docs" / "psi.md").read_text()
    documented = [line.strip() for line in page[page.index("CROSSOVER") :].splitlines()[:7]]
    assert [line.strip() for line in output.splitlines()[:7]] == documented
