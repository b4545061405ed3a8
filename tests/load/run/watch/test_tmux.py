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

from stressor.access.state.lookup import find_journal
from stressor.base.errors import ConfigError
from stressor.engine.controller import events as ev
from stressor.load.run import tui
from stressor.load.run.watch import service as watch_service
from stressor.load.run.watch.terminal import RunFollower
from stressor.measure.report.live.tui.render import Viewport
from tests.load.run.watch.test_commands import FAKE_RUN, STRESSOR, append_records, write_journal
from tests.measure.report.html.test_browser import BROWSER
from tests.support import journals
from tests.support.paths import ROOT

pytestmark = [pytest.mark.evidence, pytest.mark.timeout(600)]
SIZES = ((80, 24), (50, 12), (20, 5), (132, 40), (80, 24))
COLOURS = {"1": "font-weight:bold", "31": "color:#ff8d85", "33": "color:#e8b84a"}


@dataclass(frozen=True, slots=True)
class Tmux:
    socket: Path

    def __call__(self, *args: str) -> str:
        argv = ("tmux", "-f", os.devnull, "-S", str(self.socket), *args)
        env = {k: v for k, v in os.environ.items() if k not in ("CI", "NO_COLOR", "TMUX")}
        return subprocess.check_output(argv, env=env, text=True, timeout=30)

    def poll_pane(self, *options: str) -> Iterator[str]:
        """Yield the pane's contents repeatedly. Fail after a minute."""
        end_s = time.monotonic() + 60.0
        while True:
            yield (screen := self("capture-pane", "-p", *options).rstrip())
            assert time.monotonic() < end_s, screen
            time.sleep(0.1)

    def wait_for_text(self, text: str, *options: str) -> str:
        return next(screen for screen in self.poll_pane(*options) if text in screen)


@contextmanager
def open_pane(folder: Path, *argv: str) -> Iterator[Tmux]:
    """Run `argv` in an 80 by 24 pane, between a BEFORE and an AFTER line."""
    tmux, around = Tmux(folder / "tmux"), 'echo BEFORE; "$@"; echo "AFTER $?"; exec sleep 600'
    tmux("new-session", "-d", "-x", "80", "-y", "24", "sh", "-c", around, "sh", *argv)
    try:
        yield tmux
    finally:
        tmux("kill-server")


def wait_for_frame(tmux: Tmux, path: Path, view: Viewport) -> None:
    """Wait until the pane shows exactly the frame, keeping the run's journal alive meanwhile."""
    follower = RunFollower(path)
    for screen in tmux.poll_pane():
        follower.poll_journal()
        append_records(path, [journals.build_event_item(ev.Tick(follower.now_s, 0.0))])
        expected = "\n".join(line.text for line in follower.render_frame(view))
        if screen == expected:
            return


@pytest.mark.parametrize("command", ["watch", "run"])
def test_screen_survives_resizes_and_restores_the_terminal(tmp_path: Path, command: str) -> None:
    path = write_journal(tmp_path, journals.build_loading_run(), 11.5)
    argv = (*STRESSOR, "watch") if command == "watch" else (sys.executable, "-c", FAKE_RUN)
    keys = watch_service.KEY_HINTS if command == "watch" else tui.KEY_HINTS
    # In a UTF-8 locale, the screen would draw block characters.
    with open_pane(tmp_path, "env", "LC_ALL=C", *argv, str(path)) as tmux:
        for columns, lines in SIZES:
            tmux("resize-window", "-x", str(columns), "-y", str(lines))
            tmux("send-keys", "typed by mistake", "Enter", "Enter")
            wait_for_frame(tmux, path, Viewport(columns, lines, keys))
        append_records(path, journals.build_aborted_run()[len(journals.build_loading_run()) :])
        tmux("send-keys", "C-d")
        after = tmux.wait_for_text("AFTER 0", "-S", "-")
    assert after.startswith("BEFORE\n")
    assert "VERDICT" in after
    assert "LIFELINE" not in after


def test_root_can_watch_another_users_run_and_others_get_a_hint(tmp_path: Path) -> None:
    path = write_journal(tmp_path, journals.build_aborted_run(), 20.0)
    os.chown(path, 4711, 4711)
    path.chmod(0o600)
    with open_pane(tmp_path, *STRESSOR, "watch", str(path), "--exit-code") as tmux:
        tmux.wait_for_text("AFTER 99")
    os.seteuid(4712)
    try:
        with pytest.raises(ConfigError, match="Use sudo, or ask its owner to run `stressor watch --serve`"):
            find_journal(str(path))
    finally:
        os.seteuid(0)


def convert_to_html(screen: str) -> str:
    """Convert `capture-pane -e` output, in which a colour lasts until the next one."""
    styles: list[str] = []
    parts = []
    for codes, text in re.findall(r"(?:\x1b\[([\d;]*)m)?([^\x1b]*)", screen):
        for code in codes.split(";"):
            styles = [] if code == "0" else [*styles, COLOURS.get(code, "")]
            styles = [declaration for declaration in styles if code != "39" or not declaration.startswith("color")]
        parts.append(f'<span style="{";".join(styles)}">{html.escape(text)}</span>')
    style = "width:80ch;height:24lh;padding:1ch;font-size:15px;background:#12161b;color:#e4e9ee"
    return f'<pre style="{style}">{"".join(parts)}</pre>'


def test_simulated_demo_screenshot_is_written(tmp_path: Path) -> None:
    state = f"STRESSOR_STATE={tmp_path}"
    with open_pane(tmp_path, "env", state, *STRESSOR, "demo", "--simulated") as tmux:
        screen = tmux.wait_for_text("OVER", "-e")
        assert "exit code 99" in tmux.wait_for_text("AFTER 0")
    (page := tmp_path / "screen.html").write_text(convert_to_html(screen))
    subprocess.run((*BROWSER, "picture", page.as_uri(), tmp_path / "screen"), check=True)
    shutil.copy(tmp_path / "screen.png", ROOT / "docs" / "pictures")
