"""`sshd -T` omits Match blocks, so their effects only show in the timed login."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, HostReading, build_script_argv, make_unknown_finding
from stressor.common.framing import parse_unsigned_int
from stressor.model import Host

NAME = "sshd"
_SSHD_SCRIPT = """\
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 5'
$limit sshd -T 2>/dev/null </dev/null | while read -r key value; do
    echo "$key=$value"
    [ "$key $value" = 'usedns yes' ] && [ -n "$limit" ] || continue
    { timeout -s KILL 3 getent hosts 192.0.2.1 >/dev/null </dev/null; } 2>/dev/null
    [ "$?" -eq 137 ] && echo 'stressor-lookup=slow'
done
"""
_STARTUPS = re.compile(r"(\d{1,9}):(\d{1,9}):(\d{1,9})")
_PENALTY_S = re.compile(r"(\w+(?:-\w+)*):(\d+(?:\.\d+)?)")


@dataclass(frozen=True, slots=True)
class SshdDemand:
    """What an sshd must accept: concurrent `handshakes`, and `sessions` per connection.

    A jump host receives the handshakes of all hosts behind it.
    """

    handshakes: int
    sessions: int
    is_jump: bool = False


def build_command(host: Host) -> tuple[str, ...]:
    """Print the effective sshd settings.

    With UseDNS, also time a lookup of a documentation address (RFC 5737), which only a resolver can answer.
    """
    return build_script_argv(NAME, _SSHD_SCRIPT)


def evaluate_reading(reading: HostReading, demand: SshdDemand) -> tuple[CheckFinding, ...]:
    """Return a finding for each problematic setting, or PASS."""
    settings = {key.lower(): values[-1] for key, values in reading.facts.values.items()}
    if "port" not in settings:
        reason = "sshd -T printed nothing"
        return (
            make_unknown_finding(
                NAME,
                reading.host,
                CheckLevel.WARN,
                reason,
                "run sshd -T as root and read its error",
                code="sshd-config-unknown",
            ),
        )
    findings = tuple(
        CheckFinding(NAME, reading.host, problem.level, problem.text, problem.remedy, problem.unknown, problem.code)
        for problem in _find_sshd_problems(settings, demand)
    )
    text = f"accepts {demand.handshakes} concurrent logins"
    return findings or (CheckFinding(NAME, reading.host, CheckLevel.PASS, text),)


@dataclass(frozen=True, slots=True)
class _SshdProblem:
    level: CheckLevel
    text: str
    remedy: str
    unknown: bool = False
    code: str = "sshd-config-unknown"


_SshdProblems = Iterator[_SshdProblem]


def _find_sshd_problems(settings: Mapping[str, str], demand: SshdDemand) -> _SshdProblems:
    yield from _check_max_startups(settings.get("maxstartups", ""), demand.handshakes)
    yield from _check_per_source_startups(settings.get("persourcemaxstartups", "none"), demand.handshakes)
    yield from _check_max_sessions(settings.get("maxsessions", ""), demand.sessions)
    yield from _check_penalties(settings, demand.handshakes)
    yield from _check_forwarding(settings, is_jump=demand.is_jump)
    if settings.get("usedns") == "yes":
        # Only a warning: the login check measures the actual delay and fails if needed.
        slow = settings.get("stressor-lookup") == "slow"
        text = "a lookup currently takes more than 3 s" if slow else "logins hang if DNS is down"
        yield _SshdProblem(CheckLevel.WARN, f"UseDNS yes: {text}", "set UseDNS no", code="sshd-use-dns")
    if settings.get("gssapiauthentication") == "yes":
        text = "GSSAPIAuthentication yes: logins may hang if DNS is down"
        yield _SshdProblem(CheckLevel.WARN, text, "set GSSAPIAuthentication no", code="sshd-gssapi")


def _check_max_startups(value: str, handshakes: int) -> _SshdProblems:
    """Above `begin` sshd drops logins at random, and at `full` it drops all (sshd_config(5)).

    Measured: 10:30:100 accepted 13 to 15 of 16 logins and 37 to 51 of 64; 200 accepted all 64.
    """
    limits = _STARTUPS.fullmatch(value)
    if limits is None:
        yield _SshdProblem(CheckLevel.WARN, "MaxStartups unknown", "sshd -T | grep -i maxstartups", unknown=True)
        return
    begin, full = int(limits[1]), int(limits[3])
    if handshakes > begin:
        level = CheckLevel.FAIL if handshakes > full else CheckLevel.WARN
        text = f"MaxStartups {value[:12]}: drops some of {handshakes} logins"
        remedy = f"set MaxStartups {handshakes * 2}:30:{max(handshakes * 4, 100)}"
        yield _SshdProblem(level, text, remedy, code="sshd-max-startups")


def _check_per_source_startups(value: str, handshakes: int) -> _SshdProblems:
    """sshd always drops concurrent logins from one address above this limit (OpenSSH 8.5 and later)."""
    if (limit := parse_unsigned_int(value)) is not None and limit < handshakes:
        text = f"PerSourceMaxStartups {value[:6]}: drops some of {handshakes} logins"
        yield _SshdProblem(
            CheckLevel.FAIL,
            text,
            f"set PerSourceMaxStartups {handshakes * 2}, or none",
            code="sshd-per-source-max-startups",
        )
    elif parse_unsigned_int(value) is None and value != "none":
        remedy = "sshd -T | grep -i persourcemaxstartups"
        yield _SshdProblem(CheckLevel.WARN, "PerSourceMaxStartups unknown", remedy, unknown=True)


def _check_max_sessions(value: str, sessions: int) -> _SshdProblems:
    """sshd refuses sessions beyond this limit on one connection."""
    if parse_unsigned_int(value) is None:
        yield _SshdProblem(CheckLevel.WARN, "MaxSessions unknown", "sshd -T | grep -i maxsessions", unknown=True)
    elif int(value) < sessions:
        text = f"MaxSessions {value[:6]}: {sessions} are needed"
        yield _SshdProblem(CheckLevel.FAIL, text, f"set MaxSessions {max(sessions, 10)}", code="sshd-max-sessions")


def _check_penalties(settings: Mapping[str, str], handshakes: int) -> _SshdProblems:
    """One round of failed logins must not lock the operator out.

    OpenSSH 9.8 and later add a penalty per failed login, and refuse the source once the total reaches `min`.
    """
    value = settings.get("persourcepenalties", "no")
    exempt = settings.get("persourcepenaltyexemptlist", "none")
    if value == "no" or exempt != "none":
        return
    cost_s = {key: float(amount) for key, amount in _PENALTY_S.findall(value)}
    if not {"authfail", "noauth", "min"} <= cost_s.keys():
        text, remedy = "PerSourcePenalties unknown", "set PerSourcePenaltyExemptList YOUR-IP"
        yield _SshdProblem(CheckLevel.WARN, text, remedy, unknown=True)
    elif handshakes * max(cost_s["authfail"], cost_s["noauth"]) >= cost_s["min"]:
        text = f"PerSourcePenalties: {handshakes} failed logins would lock out this machine"
        yield _SshdProblem(
            CheckLevel.WARN, text, "set PerSourcePenaltyExemptList YOUR-IP", code="sshd-per-source-penalties"
        )


def _check_forwarding(settings: Mapping[str, str], *, is_jump: bool) -> _SshdProblems:
    """Scrapes and jumps need `local` or `yes`. DisableForwarding overrides both."""
    value = settings.get("allowtcpforwarding", "unknown")
    if settings.get("disableforwarding") == "yes":
        value = "no (DisableForwarding)"
    if value in ("yes", "all", "local"):
        return
    is_unknown = value == "unknown"
    text = f"AllowTcpForwarding {value[:24]}: "
    if is_jump:
        remedy = "set AllowTcpForwarding local and DisableForwarding no"
        yield _SshdProblem(
            CheckLevel.FAIL, f"{text}cannot be used as a jump host", remedy, is_unknown, code="sshd-jump-forbidden"
        )
    else:
        remedy = "install curl, wget or bash, or set AllowTcpForwarding local"
        yield _SshdProblem(
            CheckLevel.WARN, f"{text}cannot tunnel to metrics", remedy, is_unknown, code="sshd-forwarding-disabled"
        )
