"""Prose is wrapped. Paths and commands stay on one line, so that they can be copied."""

from stressor.base.common.text import WIDTH, format_command, format_item, format_row
from tests.support.line_width import find_wide_lines

PATH = "/var/lib/" + "long-name/" * 9 + "journal.jsonl"
COMMAND = f"stressor report {PATH} --accept 'reason=two  spaces'"


def test_long_path_gets_a_line_of_its_own() -> None:
    assert format_row("FAIL", f"cannot read {PATH} now") == [
        "FAIL      cannot read",
        f"          {PATH}",
        "          now",
    ]


def test_backquoted_command_stays_whole_at_every_position() -> None:
    for length in range(1, WIDTH):
        lines = format_item("x " * length + "run `stressor abort --run r1`, then wait")
        assert any("`stressor abort --run r1`," in line for line in lines)
        assert max(map(len, lines)) <= WIDTH


def test_prose_between_commands_or_after_a_lone_backquote_is_wrapped() -> None:
    prose = " and then" * 20
    assert max(map(len, format_item(f"`a b`{prose} `c d` `e{prose}"))) <= WIDTH


def test_command_is_one_escaped_line() -> None:
    assert format_command(f"{COMMAND}\x1b", indent=4) == f"    {COMMAND}\\x1b"


def test_width_check_reports_only_lines_that_could_be_wrapped() -> None:
    unbreakable = [f"journal   {PATH}", f"NEXT      {COMMAND}", f"    `{COMMAND}`,"]
    breakable = ["word " * 17, f"FAIL      cannot read {PATH}", f"    `{COMMAND}` and then `a b`"]
    assert find_wide_lines(unbreakable + breakable) == breakable


def test_letters_of_any_script_stay_and_control_characters_are_escaped() -> None:
    assert format_command("Beë 東京 Москва \x1b\x9b\u202e\ud800", 0) == "Beë 東京 Москва \\x1b\\x9b\\u202e\\ud800"
