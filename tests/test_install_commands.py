"""No message or page fetches `stressor` by name: on PyPI, that is another project."""

import os
import re
import subprocess

import pytest

from stressor.base.common.installation import build_install_argv
from tests.support.paths import ROOT

FETCH_BY_NAME = re.compile(
    r"""
    \b(?:pip3?\ +(?:install|download|wheel)|pipx\ +(?:install|run|upgrade|reinstall)
        |uv\ +(?:add|tool\ +(?:install|run|upgrade))|uvx)
    (?:\ +[^\s`&|;#]+)*?                # options and other packages
    \ +['"]?stressor(?![\w/-]|\.\w|\ *@) # not a path, a wheel's file or `stressor @ URL`
    | \bstressor\[(?:lab|ansible|postgres|bench|dev)\b
    """,
    re.VERBOSE,
)
OWN_INSTALL_COMMAND = re.compile(r"\b(pip install|pipx inject)\b")
PYTHON = "/env/bin/python"


@pytest.mark.parametrize(
    ("text", "fetches"),
    [
        ("pip install 'stressor[postgres]'", True),
        ("Run python -m pip install -U stressor.", True),
        ("uv pip install psycopg stressor==0.6.0", True),
        ("`pipx upgrade stressor`", True),
        ("pipx install --python python3.15 stressor", True),
        ("uv tool install --with psycopg stressor", True),
        ("uvx stressor abort", True),
        ("pipx install .    # installs stressor", False),
        ("pipx inject stressor ansible-core", False),
        ("pip install stressor-0.6.0-py3-none-any.whl", False),
        ("pip install --find-links /usr/src/stressor -r requirements.txt", False),
    ],
)
def test_command_that_fetches_the_name_is_recognised(text, fetches):
    assert bool(FETCH_BY_NAME.search(text)) is fetches


def read_tracked_files(*patterns):
    listing = subprocess.check_output(["git", "ls-files", "-z", "--", *patterns], cwd=ROOT, text=True)
    paths = [ROOT / name for name in listing.split("\0")]
    return {str(path.relative_to(ROOT)): path.read_text(errors="replace") for path in paths if path.is_file()}


def test_no_source_or_page_fetches_stressor_by_name():
    files = read_tracked_files(":!tests")
    assert {"README.md", "docs/install.md", "stressor/main.py"} <= files.keys()
    assert [name for name, text in files.items() if FETCH_BY_NAME.search(text.replace("\\\n", " "))] == []


def test_no_message_has_an_install_command_of_its_own():
    """A plain `pip` seldom belongs to the running installation. Messages use `format_install_command`."""
    files = read_tracked_files("stressor/*.py")
    assert "stressor/main.py" in files
    assert [name for name, text in files.items() if OWN_INSTALL_COMMAND.search(text)] == []


def create_environment(prefix, *, by_pipx=False, by_uv=False):
    prefix.mkdir(parents=True)
    (prefix / "pyvenv.cfg").write_text("home = /usr/bin\n" + ("uv = 0.14.1\n" if by_uv else ""))
    if by_pipx:
        (prefix / "pipx_metadata.json").write_text("{}")
    return prefix


@pytest.mark.parametrize(
    ("folder", "made", "expected"),
    [
        ("venv", {}, f"{PYTHON} -m pip install"),
        ("tools/stressor", {"by_uv": True}, f"uv pip install --python {PYTHON}"),
        ("user/venvs/stressor", {"by_pipx": True}, "pipx inject stressor"),
        ("user/venvs/stressor-old", {"by_pipx": True, "by_uv": True}, "pipx inject stressor-old"),
        ("global/venvs/stressor", {"by_pipx": True}, "pipx inject --global stressor"),
    ],
)
def test_library_goes_into_the_running_installation(tmp_path, folder, made, expected):
    prefix = create_environment(tmp_path / folder, **made)
    argv = build_install_argv("PySocks", prefix, PYTHON, {"PIPX_GLOBAL_HOME": str(tmp_path / "global")})
    assert argv == (*expected.split(), "PySocks")


def test_only_a_virtual_environment_of_another_user_needs_sudo(tmp_path, monkeypatch):
    # Root may write everywhere, so a file mode cannot stand in for another owner.
    monkeypatch.setattr(os, "access", lambda *_: False)
    assert build_install_argv("PySocks", create_environment(tmp_path / "venv"), PYTHON, {})[:2] == ("sudo", PYTHON)
    assert build_install_argv("PySocks", tmp_path, PYTHON, {})[0] == PYTHON
