"""Print a run's verdict as soon as its load is proven dead, instead of after the API cleanup.

Deleting a namespace takes ten seconds or more. A child process evaluates the journal meanwhile. It starts before the
run, so that its imports delay no verdict and disturb no measurement. The line is provisional, because proofs and
measurements can still arrive. The summary after the cleanup is authoritative.
"""

import contextlib
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from stressor.access.ssh.dialer import try_start_thread
from stressor.base.common.verdict import exit_code_to_verdict, format_verdict
from stressor.base.errors import COMPLETED_CODES
from stressor.base.model.outcomes import OperatorStop
from stressor.engine.controller import effects as fx
from stressor.engine.controller import events as ev
from stressor.engine.controller.state import RunState, Stage
from stressor.engine.controller.stop import decide_outcome, is_stopped_by_operator
from stressor.engine.journal.reader import Journal, read_journal
from stressor.engine.journal.records import JournalRecord, RecordKind
from stressor.measure.report.builder import build_report
from stressor.measure.report.results.headline import build_headline
from stressor.measure.workloads.base.collector_threads import wait_for_collectors

SYNC_LIMIT_S, COLLECTORS_LIMIT_S = 2.0, 10.0


@dataclass(slots=True)
class EarlyVerdict:
    """An observer of the controller. It never blocks, and prints nothing if the evaluation fails."""

    child: subprocess.Popen[bytes] | None
    sync_journal: Callable[[float], bool] = lambda _: False
    print_line: Callable[[str], None] = lambda _: None
    _is_requested: bool = False
    _has_run_ended: bool = False

    def observe_event(self, state: RunState, _event: ev.Event, _effects: tuple[fx.Effect, ...]) -> None:
        self._has_run_ended = state.stage is Stage.ENDED
        if state.stage is not Stage.CLEANING or self._is_requested:
            return
        self._is_requested = True
        code, summary = decide_outcome(state)
        if code not in COMPLETED_CODES:
            operator_stop = OperatorStop.STOPPED if is_stopped_by_operator(state) else None
            self.print_line(format_result_line(code, summary, operator_stop))
        elif not state.plan.deferred:  # Otherwise another run may follow and decide.
            try_start_thread(partial(self._evaluate_journal, code, summary), "early-verdict")

    def _evaluate_journal(self, code: int, summary: str) -> None:
        if self.child is None or not wait_for_collectors(COLLECTORS_LIMIT_S) or not self.sync_journal(SYNC_LIMIT_S):
            return
        # `close` ends a child that hangs.
        with contextlib.suppress(OSError, ValueError):
            output, _ = self.child.communicate(json.dumps({"exit_code": code, "summary": summary}).encode())
            if self.child.returncode == 0 and output and not self._has_run_ended:
                self.print_line(output.decode())


@contextlib.contextmanager
def open_early_verdict(journal: Path) -> Iterator[EarlyVerdict]:
    """Start the child process. It waits for its input, and exits if the run dies."""
    argv, pipe = (sys.executable, "-m", __name__, str(journal)), subprocess.PIPE
    try:
        child = subprocess.Popen(
            argv, bufsize=0, stdin=pipe, stdout=pipe, stderr=subprocess.DEVNULL, start_new_session=True
        )
    except OSError:
        yield EarlyVerdict(None)
        return
    try:
        yield EarlyVerdict(child)
    finally:
        child.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            child.wait(0.2)
        for stream in filter(None, (child.stdin, child.stdout)):
            stream.close()


def format_result_line(code: int, text: str, operator_stop: OperatorStop | None = None) -> str:
    label = format_verdict(exit_code_to_verdict(code), operator_stop)
    return f"RESULT {label} (provisional), exit code {code}: {text}"


def evaluate_unfinished(journal: Journal, finish: dict[str, object]) -> str:
    """Return the result line of a run that will end with `finish`; "" if its requirements decide, not its phases."""
    assert journal.header is not None
    if any(journal.filter_records((RecordKind.REQUIREMENTS,))):
        return ""
    last = JournalRecord(journal.digest.end_s, RecordKind.FINISH, finish)
    report = build_report(journal.with_record(last))
    assert report.exit_code is not None
    return format_result_line(report.exit_code, build_headline(report, is_provisional=True).title)


if __name__ == "__main__":
    if request := sys.stdin.read():
        sys.stdout.write(evaluate_unfinished(read_journal(Path(sys.argv[1])), json.loads(request)))
