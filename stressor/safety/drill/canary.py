"""Start, check and kill the canary process of a drill.

A canary is a harmless `sleep` that carries the marks of load. Like all load outside a pod, it runs under `timeout` and
in a transient systemd scope with RuntimeMaxSec (I2), so it expires whatever happens to the drill.
"""

from stressor.access.ssh.base import Remote, TimedOut, Unreachable
from stressor.base.common.checks import build_script_argv, parse_facts
from stressor.safety.drill.model import CANARY_LIFETIME_S, Canary, CanaryIsolation

COMMAND_DEADLINE_S = 20.0
"""Login, plus 5 s for a hung systemd, plus 5 s for the canary to appear."""

# The guard requires load outside a pod to be in a scope named after the run. The scope is tried on `true` first:
# systemd before 244 has no RuntimeMaxSec for scopes, and a hung systemd must not fail every drill. Without a scope, the
# mark counts in a separate mount namespace. timeout(1) stays the parent of sleep, except on busybox, where it execs it.
_START_SCRIPT = """\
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
_CHECK_SCRIPT = """\
now=$(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)
state=$(cut -d' ' -f3 "/proc/$1/stat" 2>/dev/null)
if [ -z "$now" ] && [ -e "/proc/$1/stat" ]; then echo sleep=unknown
elif [ "$now" = "$2" ] && [ "$state" != Z ]; then echo sleep=alive
else echo sleep=gone
fi
"""
# The canary has its own session (setsid), and timeout(1) leads a process group in any case.
_KILL_SCRIPT = (
    """\
now=$(cut -d' ' -f22 "/proc/$1/stat" 2>/dev/null)
if [ "$now" = "$2" ]; then
    kill -KILL "-$1" 2>/dev/null
    kill -KILL "$1" 2>/dev/null
    sleep 0.1
fi
"""
    + _CHECK_SCRIPT
)


def start_canary(
    remote: Remote, run: str, *, seconds: int = CANARY_LIFETIME_S, is_second: bool = False
) -> Canary | str:
    """Start a canary that expires after `seconds`, or return the error message.

    `is_second` uses another unit name, because systemd may not have collected the first canary's scope yet.
    """
    unit_suffix = "_again" if is_second else ""
    facts = _run_script(remote, build_script_argv("drill", _START_SCRIPT, run, str(seconds), unit_suffix))
    pid, start, isolation = (facts.get(key, "") for key in ("pid", "start", "place"))
    if not pid.isdecimal() or not start.isdecimal() or isolation not in tuple(CanaryIsolation):
        problems = [facts[key] for key in ("scope", "problem") if facts.get(key)]
        return f"the canary could not be started: {', '.join(problems) or 'it exited immediately'}"
    return Canary(remote.host, run, int(pid), start, CanaryIsolation(isolation))


def is_canary_gone(remote: Remote, canary: Canary) -> bool | None:
    """Check /proc on the host, independently of the guard. Return None if the host did not answer."""
    facts = _run_script(remote, build_script_argv("drill", _CHECK_SCRIPT, str(canary.pid), canary.start))
    return {"gone": True, "alive": False}.get(facts.get("sleep", ""))


def kill_canary(remote: Remote, canary: Canary) -> bool | None:
    """Kill by pid and start time, skipping the scan for marks, which can be slow. Returns as `is_canary_gone`."""
    facts = _run_script(remote, build_script_argv("drill", _KILL_SCRIPT, str(canary.pid), canary.start))
    return {"gone": True, "alive": False}.get(facts.get("sleep", ""))


def _run_script(remote: Remote, argv: tuple[str, ...]) -> dict[str, str]:
    outcome = remote.run(argv, deadline_s=COMMAND_DEADLINE_S)
    if isinstance(outcome, TimedOut):
        return {"problem": f"no answer within {outcome.after_s:.0f} s"}
    if isinstance(outcome, Unreachable):
        return {"problem": f"{outcome.reason}: {outcome.detail}"}
    facts = parse_facts("drill", outcome.stdout.decode("utf-8", "replace"))
    if facts is None:
        return {"problem": "the output was truncated"}
    return {key: facts.get_last(key) or "" for key in facts.values}
