"""Reclaim the etcd space that a load's writes used, if the phase file asks for it. Members are processed one at a time,
each after the previous one is healthy, and the leader last."""

import json
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from stressor.cli.errand import Said, follow
from stressor.core.effects import Finish
from stressor.engine.host_load import list_etcd_write_steps
from stressor.errors import ExitCode, StressorError
from stressor.findings.etcd_room import DB_RECLAIMED_TOPIC
from stressor.model import Plan
from stressor.remote.deadline import Overrun
from stressor.report import read

LIMIT_S = 900.0
"""Per subcommand. After it no further member starts; one in progress finishes."""

Follow = Callable[[tuple[str, ...], float, Callable[[str], None]], Said]
Note = Callable[[int, str, Mapping[str, object]], None]


@dataclass(frozen=True, slots=True)
class GivingBack:
    """Compacts and defragments etcd after a run."""

    plan: Plan
    note: Note
    say: Callable[[str], None]
    follow: Follow = follow

    def attend(self, finish: Finish) -> None:
        """Compact, defragment and record the database sizes. Skipped after a stop, whose cause needs attention
        first."""
        steps = [step.index for step in list_etcd_write_steps(self.plan) if step.params.get("defrag") is True]
        if not steps or finish.exit_code != ExitCode.PASS:
            return
        try:
            if all(self._done(verb) for verb in ("compact", "defrag")):
                members = list(_sizes(self._asked("status").stdout))
                self.note(steps[-1], DB_RECLAIMED_TOPIC, {"members": members})
        except (StressorError, Overrun, OSError, RuntimeError) as error:
            self.say(f"space was not reclaimed: {type(error).__name__} {error}".rstrip())

    def _done(self, verb: str) -> bool:
        said = self._asked(verb, "--confirm", self.plan.cluster)
        if said.exit_code != ExitCode.PASS:
            self.say(f"{verb} did not finish; run stressor etcd {verb}")
        return said.exit_code == ExitCode.PASS

    def _asked(self, verb: str, *words: str) -> Said:
        aim = ("--cluster", self.plan.cluster, *words, "--output", "json")
        return self.follow((sys.executable, "-m", "stressor", "etcd", verb, *aim), LIMIT_S, self.say)


def _sizes(stdout: bytes) -> Iterator[dict[str, object]]:
    """Yield each member's sizes from the output of `stressor etcd status`."""
    try:
        answer = json.loads(stdout)
    except ValueError:
        return
    for member in read.parts(answer if isinstance(answer, dict) else {}, "members"):
        yield {
            "member": read.text(member, "host"),
            "size_bytes": read.whole(member, "db_size_bytes"),
            "in_use_bytes": read.whole(member, "db_in_use_bytes"),
        }
