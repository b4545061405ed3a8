"""Judge a soak's stage while the run goes on, with the report's own code.

A child process reads the journal, so that neither its work nor a hung disk can delay the controller. Every failure
becomes the verdict UNKNOWN (I11).
"""

import contextlib
import json
import subprocess
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from stressor.access.ssh.dialer import NO_THREAD, try_start_thread
from stressor.base.common.clock import Clock
from stressor.base.common.concurrency import Deadline
from stressor.base.model.outcomes import Verdict
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.journal.reader import read_journal
from stressor.measure.report.results.phases import evaluate_latest_stage
from stressor.measure.workloads.base.collector_threads import wait_for_collectors

COLLECTORS_LIMIT_S = 60.0
"""For the last polls of the API and the hosts. Without them, the analysis says what is unknown."""
SYNC_LIMIT_S = 10.0
_POLL_S = 0.2


@dataclass(frozen=True, slots=True)
class StageJudge:
    """`halted` is set by the run's first stop, which also ends the child."""

    journal: Path
    sync_journal: Callable[[float], bool]
    clock: Clock
    events: ev.EventQueue
    halted: threading.Event

    def start(self, effect: fx.JudgeStage) -> None:
        if not try_start_thread(partial(self._judge_and_report, effect), "judge"):
            self.events.put(ev.StageJudged(self.clock.now_s(), effect.step, Verdict.UNKNOWN, NO_THREAD))

    def _judge_and_report(self, effect: fx.JudgeStage) -> None:
        try:
            verdict, cause = self._fetch_verdict(Deadline.after(effect.limit_s))
        except (OSError, ValueError) as error:
            verdict, cause = Verdict.UNKNOWN, f"its journal could not be evaluated: {error}"
        self.events.put(ev.StageJudged(self.clock.now_s(), effect.step, verdict, cause))

    def _fetch_verdict(self, deadline: Deadline) -> tuple[Verdict, str]:
        wait_for_collectors(COLLECTORS_LIMIT_S)
        if not self.sync_journal(SYNC_LIMIT_S):
            return Verdict.UNKNOWN, "the journal could not be synced to disk"
        argv, pipe = (sys.executable, "-m", __name__, str(self.journal)), subprocess.PIPE
        with subprocess.Popen(
            argv, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, start_new_session=True
        ) as child:
            while not self.halted.is_set() and not deadline.is_expired():
                with contextlib.suppress(subprocess.TimeoutExpired):
                    return _parse_answer(*child.communicate(timeout=_POLL_S))
            child.kill()
        return Verdict.UNKNOWN, "its evaluation did not end"


def _parse_answer(output: bytes, errors: bytes) -> tuple[Verdict, str]:
    """Raises ValueError, with the child's last words if it gave no answer."""
    if not output:
        raise ValueError(errors.decode("utf-8", "replace").strip().rpartition("\n")[2] or "no answer")
    verdict, cause = json.loads(output)
    return Verdict(verdict), str(cause)


if __name__ == "__main__":
    stage = evaluate_latest_stage(read_journal(Path(sys.argv[1])))
    sys.stdout.write(json.dumps((stage.verdict, stage.cause)))
