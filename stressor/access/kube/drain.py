"""Drain and uncordon nodes with kubectl, which handles eviction order and disruption budgets."""

import os
import subprocess
import textwrap
import time
from collections.abc import Callable
from dataclasses import dataclass

from stressor.base.common.supervisor import build_supervised_argv
from stressor.base.errors import KubeError

SLACK_S = 30.0
"""Added to kubectl's timeout, which does not cover authentication and its first requests."""
_POLL_S = 0.2
_MAX_ERROR_CHARS = 400


@dataclass(frozen=True, slots=True)
class Kubectl:
    """Runs kubectl with an explicit `context`, because the current one can change during a run.

    `empty_dirs` allows the eviction of pods with emptyDir data.
    """

    program: str
    kubeconfigs: tuple[str, ...]
    context: str
    empty_dirs: bool = False

    def drain(self, node: str, deadline_s: float, check: Callable[[], None]) -> None:
        """Cordon the node and evict its pods, without force: unmanaged pods and disruption budgets make it fail.

        `check` is polled meanwhile and may raise. After that, or KubeError, the node may still be cordoned.
        """
        args = ["drain", "--ignore-daemonsets", f"--timeout={deadline_s:.0f}s"]
        args += ["--delete-emptydir-data"] * self.empty_dirs
        self._run_kubectl(args, node, deadline_s + SLACK_S, check)

    def uncordon(self, node: str) -> None:
        """Make the node schedulable again. Raises KubeError."""
        self._run_kubectl(["uncordon"], node, SLACK_S, lambda: None)

    def _run_kubectl(self, args: list[str], node: str, limit_s: float, check: Callable[[], None]) -> None:
        command = f"kubectl {args[0]} {node}"
        try:
            child = subprocess.Popen(
                build_supervised_argv((self.program, f"--context={self.context}", *args, "--", node)),
                env={**os.environ, "KUBECONFIG": os.pathsep.join(self.kubeconfigs)},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
                start_new_session=True,
            )
        except OSError as error:
            raise KubeError(f"{command}: {error}") from error
        with child:
            try:
                stderr = _wait_for_stderr(child, limit_s, check)
            finally:
                child.kill()
        if child.returncode != 0:
            # Keep the first lines: they repeat the cause, and the last only reports the timeout.
            lines = dict.fromkeys(line for line in stderr.splitlines() if not line.startswith("Warning"))
            raise KubeError(f"{command}: {textwrap.shorten(' '.join(lines), _MAX_ERROR_CHARS)}")


def _wait_for_stderr(child: subprocess.Popen[bytes], limit_s: float, check: Callable[[], None]) -> str:
    until_s = time.monotonic() + limit_s
    while time.monotonic() < until_s:
        try:
            return child.communicate(timeout=_POLL_S)[1].decode("utf-8", "replace")
        except subprocess.TimeoutExpired:
            check()
    return f"did not finish within {limit_s:.0f} s"
