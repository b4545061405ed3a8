"""The live screen in a real tmux on a private socket: `make experiment NAME=page`."""

import html
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import pytest

from stressor.cli import watch
from stressor.cli.live import relay
from stressor.cli.live.watched import Watched
from stressor.cli.runs import find_journal
from stressor.core import events as ev
from stressor.errors import ConfigError
from stressor.report.screen.frame import View
from tests.live.test_verbs import A_RUN, STRESSOR, append, written
from tests.page.test_browser import BROWSER
from tests.paths import ROOT
from tests.report import journals as j

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(600)]
SIZES = ((80, 24), (50, 12), (20, 5), (132, 40), (80, 24))
COLOURS = {"1": "font-weight:bold", "31": "color:#ff8d85", "33": "color:#e8b84a"}


@dataclass(frozen=True, slots=True)
class Tmux:
    socket: Path

    def __call__(self, *words: str) -> str:
        argv = ("tmux", "-f", os.devnull, "-S", str(self.socket), *words)
        env = {k: v for k, v in os.environ.items() if k not in ("CI", "NO_COLOR", "TMUX")}
        return subprocess.check_output(argv, env=env, text=True, timeout=30)

    def looks(self, *options: str) -> Iterator[str]:
        """Yield the pane's contents repeatedly. Fail after a minute."""
        end_s = time.monotonic() + 60.0
        while True:
            yield (shown := self("capture-pane", "-p", *options).rstrip())
            assert time.monotonic() < end_s, shown
            time.sleep(0.1)

    def until(self, text: str, *options: str) -> str:
        return next(shown for shown in self.looks(*options) if text in shown)


@contextmanager
def pane(folder: Path, *argv: str) -> Iterator[Tmux]:
    """Run `argv` in an 80 by 24 pane, between a BEFORE and an AFTER line."""
    tmux, around = Tmux(folder / "tmux"), 'echo BEFORE; "$@"; echo "AFTER $?"; exec sleep 600'
    tmux("new-session", "-d", "-x", "80", "-y", "24", "sh", "-c", around, "sh", *argv)
    try:
        yield tmux
    finally:
        tmux("kill-server")


def until_whole(tmux: Tmux, path: Path, view: View) -> None:
    """Wait until the pane shows exactly the frame, keeping the run's journal alive meanwhile."""
    watched = Watched(path)
    for shown in tmux.looks():
        watched.look()
        append(path, [j.event(ev.Tick(watched.now_s, 0.0))])
        meant = "\n".join(line.text for line in watched.frame(view))
        if shown == meant:
            return


@pytest.mark.parametrize("command", ["watch", "run"])
def test_no_resize_garbles_it_and_the_terminal_is_left_as_it_was(tmp_path: Path, verb: str) -> None:
    path = written(tmp_path, j.loading(), 11.5)
    argv = (*STRESSOR, "watch") if verb == "watch" else (sys.executable, "-c", A_RUN)
    keys = watch.KEYS if verb == "watch" else relay.KEYS
    with pane(tmp_path, *argv, str(path)) as tmux:
        for columns, lines in SIZES:
            tmux("resize-window", "-x", str(columns), "-y", str(lines))
            tmux("send-keys", "typed by mistake", "Enter", "Enter")
            until_whole(tmux, path, View(columns, lines, keys))
        append(path, j.aborted()[len(j.loading()) :])
        tmux("send-keys", "C-d")
        after = tmux.until("AFTER 0", "-S", "-")
    assert after.startswith("BEFORE\n")
    assert "VERDICT" in after
    assert "LIFELINE" not in after


def test_root_follows_the_run_of_another_user_and_a_third_is_told_how(tmp_path: Path) -> None:
    path = written(tmp_path, j.aborted(), 20.0)
    os.chown(path, 4711, 4711)
    path.chmod(0o600)
    with pane(tmp_path, *STRESSOR, "watch", str(path), "--exit-code") as tmux:
        tmux.until("AFTER 99")
    os.seteuid(4712)
    try:
        with pytest.raises(ConfigError, match="sudo, or their `stressor watch --serve`"):
            find_journal(str(path))
    finally:
        os.seteuid(0)


def marked_up(shown: str) -> str:
    """Convert `capture-pane -e` output, in which a colour lasts until the next one."""
    styles: list[str] = []
    parts = []
    for codes, text in re.findall(r"(?:\x1b\[([\d;]*)m)?([^\x1b]*)", shown):
        for code in codes.split(";"):
            styles = [] if code == "0" else [*styles, COLOURS.get(code, "")]
            styles = [one for one in styles if code != "39" or not one.startswith("color")]
        parts.append(f'<span style="{";".join(styles)}">{html.escape(text)}</span>')
    look = "width:80ch;height:24lh;padding:1ch;font-size:15px;background:#12161b;color:#e4e9ee"
    return f'<pre style="{look}">{"".join(parts)}</pre>'


def test_the_simulated_demo_has_its_picture_taken(tmp_path: Path) -> None:
    state = f"STRESSOR_STATE={tmp_path}"
    with pane(tmp_path, "env", state, *STRESSOR, "demo", "--simulated") as tmux:
        shown = tmux.until("OVER", "-e")
        assert "exit code 99" in tmux.until("AFTER 0")
    (page := tmp_path / "screen.html").write_text(marked_up(shown))
    subprocess.run((*BROWSER, "picture", page.as_uri(), tmp_path / "screen"), check=True)
    shutil.copy(tmp_path / "screen.png", ROOT / "docs" / "pictures")
