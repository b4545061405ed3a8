"""Giving back the room that a load's writes have taken in etcd's db, where the phase file says so.

The run is over by then, and nothing here changes its exit code. The verbs are children, the same
that a person would start: each member has to be healthy before the next one pauses, the leader
last.
"""

import json
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from stressor.cli.errand import Said, follow
from stressor.core.effects import Finish
from stressor.engine.host_load import writing
from stressor.errors import ExitCode, StressorError
from stressor.findings.etcd_room import DB_GIVEN_BACK
from stressor.model import Plan
from stressor.remote.deadline import Overrun
from stressor.report import read

LIMIT_S = 900.0
"""For each verb. Past it nobody else's turn begins; a member that is at it goes on to its end."""

Follow = Callable[[tuple[str, ...], float, Callable[[str], None]], Said]
Note = Callable[[int, str, Mapping[str, object]], None]


@dataclass(frozen=True, slots=True)
class GivingBack:
    """`note` keeps a fact of a step in the journal, `say` writes a line to the screen."""

    plan: Plan
    note: Note
    say: Callable[[str], None]
    follow: Follow = follow

    def attend(self, finish: Finish) -> None:
        """Compact, defragment, and note how large the files are then. Not after a run that was
        stopped: whatever stopped it is looked at first."""
        steps = [step.index for step in writing(self.plan) if step.params.get("defrag") is True]
        if not steps or finish.exit_code != ExitCode.PASS:
            return
        try:
            if all(self._done(verb) for verb in ("compact", "defrag")):
                members = list(_sizes(self._asked("status").stdout))
                self.note(steps[-1], DB_GIVEN_BACK, {"members": members})
        except (StressorError, Overrun, OSError, RuntimeError) as error:
            self.say(f"no room given back: {type(error).__name__} {error}".rstrip())

    def _done(self, verb: str) -> bool:
        said = self._asked(verb, "--confirm", self.plan.cluster)
        if said.exit_code != ExitCode.PASS:
            self.say(f"{verb} did not come to its end: stressor etcd {verb}")
        return said.exit_code == ExitCode.PASS

    def _asked(self, verb: str, *words: str) -> Said:
        aim = ("--cluster", self.plan.cluster, *words, "--output", "json")
        return self.follow((sys.executable, "-m", "stressor", "etcd", verb, *aim), LIMIT_S, self.say)


def _sizes(stdout: bytes) -> Iterator[dict[str, object]]:
    """Of the members in the answer of `stressor etcd status`."""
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
