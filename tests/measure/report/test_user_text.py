"""Text from users and hosts stays text in Markdown, JUnit and CSV."""

import csv
from dataclasses import replace
from types import SimpleNamespace
from xml.etree import ElementTree

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from markdown_it import MarkdownIt

from stressor.base.common.markup import escape_markdown, render_markdown_table
from stressor.track.nightly import render as nightly_render
from stressor.track.psi.crossover.service import save_measurements
from tests.support.regression_history import SLOWER
from tests.track.nightly.test_render import build_nightly_result

MARKDOWN = MarkdownIt("commonmark").enable(["table", "strikethrough"])
PIECES = [*" \\`|<>()[]*_~&#+-.:@$!a1", "https://", "www.", "&amp;", "1. "]


@pytest.mark.parametrize(
    "token",
    [
        *("https://a.example/x_y?a=1&b=2", "WWW.a.example", "root@a.example", "@team/sre"),
        *("#12", "org/repo#12", "GH-12", "!12", ":fire:", "$x$"),
    ],
)
def test_autolinkable_text_goes_into_a_code_span(token):
    assert escape_markdown(f"see ({token}), or {token}.") == f"see (`{token}`), or `{token}`."


@pytest.mark.parametrize("text", ["2026-10-19T14:13:20Z", "-5.2%", "1.5 s", "fd00::1:2", "a_b"])
def test_ordinary_text_is_unchanged(text):
    assert escape_markdown(text) == text


@pytest.mark.slow
@settings(max_examples=60)
@given(st.lists(st.sampled_from(PIECES), min_size=1).map("".join).map(str.strip).filter(bool))
@example("# heading")
@example("1. item")
@example("---")
@example("`@a|@b\\`")
def test_markdown_renders_exactly_the_text_in_lists_and_tables(text):
    for page in (f"- {escape_markdown(text)}", "\n".join(render_markdown_table(["head"], [[text]]))):
        tokens = MARKDOWN.parse(page)
        inline = [token for token in tokens if token.type == "inline"][-1].children
        assert {token.type for token in inline} <= {"text", "code_inline"}
        assert "".join(token.content for token in inline) == text


def build_result_with_run_names(name):
    return build_nightly_result(SLOWER + 1, edit_run=lambda run: replace(run, run=name + run.run))


def test_only_the_build_url_of_a_run_is_a_link():
    page = nightly_render.render_nightly_markdown(build_result_with_run_names("https://a.example/"))
    assert "`https://a.example/r28`" in page
    assert "<https://ci.example.org/28>" in page


def test_control_characters_in_run_names_leave_junit_well_formed():
    root = ElementTree.fromstring(nightly_render.render_nightly_junit(build_result_with_run_names("r\x1b")))
    assert "r\\x1b" in root.find(".//failure").text


@pytest.mark.parametrize("host", ["=1+1", "+1", "-1", "@SUM(A1)", " =1", "\t=1", "'=1+1"])
def test_a_host_name_is_no_formula_in_csv(host, tmp_path):
    period = SimpleNamespace(treated=(), block=1, number=1)
    values = [SimpleNamespace(outcome="cpu", host=name, value=-1.5) for name in (host, "web-1")]
    save_measurements(tmp_path, period, values)
    with (tmp_path / "cpu.csv").open(newline="") as file:
        rows = [(row["host"], row["value"]) for row in csv.DictReader(file)]
    assert rows == [(f"'{host}", "-1.5"), ("web-1", "-1.5")]
