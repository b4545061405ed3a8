"""Draining a node, by the operator's own kubectl: which pods may be evicted, in which order and
against which disruption budget is its makers' to know."""

import os
import subprocess
import textwrap
import time
from collections.abc import Callable
from dataclasses import dataclass

from stressor.errors import KubeError
from stressor.supervisor import supervise

SLACK_S = 30.0
"""Beyond kubectl's own time-out, which does not cover its login and its first requests."""
_POLL_S = 0.2
_SHOWN = 400


@dataclass(frozen=True, slots=True)
class Kubectl:
    """`program` with the files `kubeconfigs`. `context` is always named: the current one may be
    another in an hour. `empty_dirs`: pods may lose what they have in an emptyDir."""

    program: str
    kubeconfigs: tuple[str, ...]
    context: str
    empty_dirs: bool = False

    def drain(self, node: str, deadline_s: float, check: Callable[[], None]) -> None:
        """Cordon it and evict its pods. Never by force: a pod that nobody would make again, or that
        its budget keeps, makes it fail. Raises KubeError, and what `check` does, which is called
        all the while; the node may be cordoned then."""
        words = ["drain", "--ignore-daemonsets", f"--timeout={deadline_s:.0f}s"]
        words += ["--delete-emptydir-data"] * self.empty_dirs
        self._run(words, node, deadline_s + SLACK_S, check)

    def uncordon(self, node: str) -> None:
        """Let pods onto it again. Raises KubeError."""
        self._run(["uncordon"], node, SLACK_S, lambda: None)

    def _run(self, words: list[str], node: str, limit_s: float, check: Callable[[], None]) -> None:
        what = f"kubectl {words[0]} {node}"
        try:
            child = subprocess.Popen(
                supervise((self.program, f"--context={self.context}", *words, "--", node)),
                env={**os.environ, "KUBECONFIG": os.pathsep.join(self.kubeconfigs)},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                start_new_session=True,
            )
        except OSError as error:
            raise KubeError(f"{what}: {error}") from error
        with child:
            try:
                said = _complaints(child, limit_s, check)
            finally:
                child.kill()
        if child.returncode != 0:
            # The cause comes first, again at each try; at the end it only says that time is up.
            lines = dict.fromkeys(one for one in said.splitlines() if not one.startswith("Warning"))
            raise KubeError(f"{what}: {textwrap.shorten(' '.join(lines), _SHOWN)}")


def _complaints(child: subprocess.Popen[bytes], limit_s: float, check: Callable[[], None]) -> str:
    until_s = time.monotonic() + limit_s
    while time.monotonic() < until_s:
        try:
            return child.communicate(timeout=_POLL_S)[1].decode("utf-8", "replace")
        except subprocess.TimeoutExpired:
            check()
    return f"no end within {limit_s:.0f} s"
