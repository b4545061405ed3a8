"""Building blocks of a drill: the canary process, the worker threads and a single guard.

A canary is a harmless `sleep` that carries the marks of load. Like all load outside a pod, it runs under `timeout` and
in a transient systemd scope with RuntimeMaxSec (I2), so it expires whatever happens to the drill.
"""

from dataclasses import dataclass
from enum import StrEnum

from stressor.checks.base import parse_facts, script_argv
from stressor.model import Host
from stressor.remote.base import CommandOutcome, Completed, Remote, TimedOut, Unreachable

SLEEP_S = 60
"""Longer than the slowest path from a drill's first canary to its kill."""
COMMAND_DEADLINE_S = 20.0
"""Login, plus 5 s for a hung systemd, plus 5 s for the canary to appear."""

# The guard requires load outside a pod to be in a scope named after the run. The scope is tried on `true` first:
# systemd before 244 has no RuntimeMaxSec for scopes, and a hung systemd must not fail every drill. Without a scope, the
# mark counts in a separate mount namespace. timeout(1) stays the parent of sleep, except on busybox, where it execs it.
_START = """\
run=$1 seconds=$2 part=$3 apart='' place=namespace
command -v setsid >/dev/null 2>&1 && apart=setsid
if ! command -v systemd-run >/dev/null 2>&1; then
    echo 'scope=no systemd-run'
elif said=$(timeout -s KILL 5 systemd-run --quiet --collect --scope \\
    --property=RuntimeMaxSec="$seconds" true 2>&1 </dev/null); then
    place=scope
else
    echo "scope=systemd-run: $(printf '%s\\n' "${said:-no answer}" | tail -n 1)"
fi
set -- env STRESSOR_RUN="$run" timeout -s KILL "$seconds" sleep "$seconds"
if [ "$place" = scope ]; then
    $apart systemd-run --quiet --collect --scope --unit="stressor-$run$part" \\
        --property=RuntimeMaxSec="$seconds" "$@" >/dev/null 2>&1 </dev/null &
else
    $apart unshare -m "$@" >/dev/null 2>&1 </dev/null &
fi
child=$! tries=0 pid=''
while [ "$tries" -lt 50 ] && [ -z "$pid" ]; do
    sleep 0.1
    tries=$((tries + 1))
    read -r stat 2>/dev/null <"/proc/$child/stat" || break
    case $stat in
    *') Z '*) break ;;
    *' (timeout) '* | *' (sleep) '*) pid=$child ;;
    esac
done
[ -n "$pid" ] || echo "problem=sleep did not start in a new $place"
echo "place=$place"
echo "pid=$pid"
echo "start=$(cut -d' ' -f22 "/proc/${pid:-none}/stat" 2>/dev/null)"
"""
_LOOK = """\
now=$(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)
state=$(cut -d' ' -f3 "/proc/$1/stat" 2>/dev/null)
if [ -z "$now" ] && [ -e "/proc/$1/stat" ]; then echo sleep=unknown
elif [ "$now" = "$2" ] && [ "$state" != Z ]; then echo sleep=alive
else echo sleep=gone
fi
"""
# The canary has its own session (setsid), and timeout(1) leads a process group in any case.
_END = (
    """\
now=$(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)
if [ "$now" = "$2" ]; then
    kill -KILL "-$1" 2>/dev/null
    kill -KILL "$1" 2>/dev/null
    sleep 0.1
fi
"""
    + _LOOK
)


class Place(StrEnum):
    """Whether the canary runs in a transient scope or only in a mount namespace."""

    SCOPE = "scope"
    NAMESPACE = "namespace"


@dataclass(frozen=True, slots=True)
class Sleeper:
    """A running canary. `start` is its start time (proc(5), field 22)."""

    host: Host
    run: str
    pid: int
    start: str
    place: Place = Place.SCOPE


def begin(remote: Remote, run: str, *, seconds: int = SLEEP_S, again: bool = False) -> Sleeper | str:
    """Start a canary that expires after `seconds`, or return the error message.

    `is_second` uses another unit name, because systemd may not have collected the first canary's scope yet.
    """
    part = "_again" if again else ""
    facts = _ask(remote, script_argv("drill", _START, run, str(seconds), part))
    pid, start, place = (facts.get(key, "") for key in ("pid", "start", "place"))
    if not pid.isdecimal() or not start.isdecimal() or place not in tuple(Place):
        words = [facts[key] for key in ("scope", "problem") if facts.get(key)]
        return f"the canary could not be started: {', '.join(words) or 'it exited immediately'}"
    return Sleeper(remote.host, run, int(pid), start, Place(place))


def gone(remote: Remote, sleeper: Sleeper) -> bool | None:
    """Check /proc on the host, independently of the guard. Return None if the host did not answer."""
    facts = _ask(remote, script_argv("drill", _LOOK, str(sleeper.pid), sleeper.start))
    return {"gone": True, "alive": False}.get(facts.get("sleep", ""))


def end(remote: Remote, sleeper: Sleeper) -> bool | None:
    """Kill by pid and start time, skipping the scan for marks, which can be slow. Returns as `is_canary_gone`."""
    facts = _ask(remote, script_argv("drill", _END, str(sleeper.pid), sleeper.start))
    return {"gone": True, "alive": False}.get(facts.get("sleep", ""))


def _ask(remote: Remote, argv: tuple[str, ...]) -> dict[str, str]:
    outcome = remote.run(argv, deadline_s=COMMAND_DEADLINE_S)
    if not isinstance(outcome, Completed):
        return {"problem": _words(outcome)}
    facts = parse_facts("drill", outcome.stdout.decode("utf-8", "replace"))
    if facts is None:
        return {"problem": "the output was truncated"}
    return {key: facts.one(key) or "" for key in facts.values}


def _words(outcome: CommandOutcome) -> str:
    match outcome:
        case TimedOut():
            return f"no answer within {outcome.after_s:.0f} s"
        case Unreachable():
            return f"{outcome.reason}: {outcome.detail}"
        case Completed():
            return f"exit code {outcome.returncode}"
