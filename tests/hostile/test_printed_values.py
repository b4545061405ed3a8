"""Values in printed commands stay values, and names print as they were typed."""

import os
import shlex
import sys
from dataclasses import replace

import pytest

from stressor.base.model.hosts import Route
from stressor.measure.report.builder import build_report
from stressor.measure.report.model import NextAction
from stressor.measure.report.results.next_step import format_next_command
from stressor.safety.abort.console import BackgroundWriter
from stressor.safety.abort.manual_commands import build_ssh_command
from tests.support.child_process import run_isolated
from tests.support.journals import HEADER, build_journal, build_passed_run, encode_journal

KEY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIIJ3yLQ8p5T8y5v3m0r0bq4e2Vd4r7vI8m3d2b1c0a9Z"


def test_user_name_is_no_ssh_option_on_any_hop():
    jump = Route("10.0.0.1", 22, "-oFoo=x", "/key", KEY)
    *_, proxy, end_of_options, destination, _ = build_ssh_command(replace(jump, jumps=(jump,)), "true")
    assert [end_of_options, destination] == shlex.split(proxy)[-2:] == ["--", "-oFoo=x@10.0.0.1"]


@pytest.mark.parametrize("action", [NextAction.ABORT, NextAction.CLEAN_UP, NextAction.REPORT])
def test_run_id_is_one_argument_of_the_next_command(action):
    report = replace(build_report(build_journal(build_passed_run())), run="r1; echo 'x'")
    assert shlex.split(format_next_command(action, report, HEADER))[-1] == report.run


def test_background_writer_keeps_letters_and_replaces_invisible_characters():
    read_fd, write_fd = os.pipe()
    with open(read_fd, "rb", buffering=0) as source, open(write_fd, "wb"):
        BackgroundWriter(lambda: write_fd).start().put("Beë\x9b\u202e\n")
        assert source.read(100).decode() == "Beë??\n"


@pytest.mark.slow
@pytest.mark.parametrize(("encoding", "printed"), [("utf-8", "東京"), ("latin-1", "\\u6771\\u4eac")])
def test_name_is_escaped_only_if_the_terminal_lacks_its_script(tmp_path, encoding, printed):
    (path := tmp_path / "j").write_bytes(encode_journal(build_passed_run()).replace(b'"demo"', '"東京"'.encode()))
    done = run_isolated(
        sys.executable, "-m", "stressor", "report", str(path), state=tmp_path, PYTHONIOENCODING=encoding
    )
    assert f"suite {printed}" in done.stdout
