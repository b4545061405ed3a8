"""A printed next command can be pasted."""

import pytest

from stressor.safety.etcd.output import WIDTH, render_text, wrap_line

COMMAND = f"stressor etcd restore --inventory /{'long' * 25}.yaml --accept 'checksum=torn, (I know)' --confirm prod"


@pytest.mark.parametrize("advice", ["", "two members have lost their data, and one has it all. " * 2 + "Then run: "])
def test_a_final_command_has_one_line_of_its_own(advice):
    *lines, last = render_text([], "refused", advice + COMMAND).splitlines()
    assert last[8:] == COMMAND
    assert " ".join(line[8:] for line in lines[1:]) == advice.strip()
    assert max(map(len, lines)) <= WIDTH


def test_a_sentence_that_starts_with_a_command_is_wrapped():
    lines = render_text([], "refused", "stressor abort, then " + "wait for the disks " * 8).splitlines()
    assert max(map(len, lines)) <= WIDTH


def test_a_command_inside_a_sentence_stays_whole():
    assert wrap_line("  ", f"run `{COMMAND}` first") == ["  run", f"  `{COMMAND}`", "  first"]


def test_evidence_is_cut_after_a_whole_path():
    path = "/long" * 20
    assert wrap_line("  ", f"cannot open {path} today", max_lines=2) == ["  cannot open", f"  {path} ..."]
