"""Check SSH access: login time and sshd limits.

Without an armed guard, an abort needs a login by IP address and `sudo -n`. When resolvers are down, UseDNS,
GSSAPIAuthentication and sudo's hostname lookup each add 5 to 60 s.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from stressor.access.ssh.start_advice import PENALTY_ADVICE, describe_start_failure, suggest_start_remedy
from stressor.base.common.checks import (
    ALLOW_FORWARDING,
    Check,
    CheckFinding,
    CheckLevel,
    HostReading,
    ScriptOutput,
    build_script_argv,
    parse_reading,
)
from stressor.base.common.framing import parse_unsigned_int
from stressor.base.model.hosts import Host, Route

LOGIN_CHECK = "login"
_LOGIN = Check(LOGIN_CHECK)
LOGIN_FAIL_S = 7.0
"""A kill over a new SSH connection has 8 s in total, of which process scans take about 1 s."""
LOGIN_WARN_S = 2.0
"""A new login takes 0.13 s on a LAN and 0.9 s with a 100 ms round trip."""
KEY_LOCKED = "locked"
"""Failure reason for a key with a passphrase, which was never offered to the host."""
AGENT_PROMPT = "prompt"
"""Failure reason for an agent that does not sign until a person responds."""
_LOGIN_FAILURES = {
    KEY_LOCKED: (
        "the key has a passphrase, and no agent holds it",
        "load it with ssh-add and export SSH_AUTH_SOCK, or use a key without a passphrase",
    ),
    AGENT_PROMPT: (
        "the SSH agent signs only after a touch or a confirmation, which an abort cannot wait for",
        "add the key without `ssh-add -c`, or use a hardware key made with `-O no-touch-required`",
    ),
    "refused": ("nothing listens on the port", "check that sshd is running and that the port is correct"),
    "no_route": ("no route to the address", "check the address and VPN; for a jump host, set stressor_jumps"),
    "silent": ("no answer in time", "check whether the host is down, a firewall drops SSH, or sshd hangs"),
    "auth": ("the key was refused", "check the user, authorized_keys and the key path"),
    "key_changed": ("the host key has changed", "find out why before trusting the new key"),
    "key_unknown": ("the host key is not known", "set stressor_host_key or stressor_known_hosts"),
    "sudo": ("sudo asks for a password, or refuses", "set NOPASSWD in sudoers for this user"),
    "forbidden": ("sshd forbids the jump", f"{ALLOW_FORWARDING} on the jump host"),
    "lost": ("the connection was lost", f"check the network and sshd's MaxStartups; {PENALTY_ADVICE}"),
    "protocol": ("the SSH handshake failed", "check the port, the banner and the key exchange algorithms"),
}


@dataclass(frozen=True, slots=True)
class LoginAttempt:
    """One login attempt on one route. Measurements are None if skipped or unanswered.

    `login_s` runs from connecting to the end of the first command. `command_s` times a no-op on that connection, and
    `sudo_s` the same under `sudo -n`. `noise_bytes` is output before the command's own. `reason` is an
    UnreachableReason value, KEY_LOCKED or AGENT_PROMPT if the attempt failed. `remedy` replaces the reason's usual one.
    `host_line` is the host's last line before a command that did not start.
    """

    host: str
    route: str
    login_s: float | None = None
    command_s: float | None = None
    sudo_s: float | None = None
    noise_bytes: int | None = None
    reason: str | None = None
    become: bool = False
    remedy: str = ""
    host_line: str = ""


def suggest_remedy(reason: str | None, route: Route) -> str:
    """Return a remedy for a route that uses a name, an agent or a proxy command. Empty if the usual one fits."""
    hops = (*route.jumps, route)
    is_named = route.name or route.host_key_alias or route.extra_known_hosts_paths or route.agent_socket
    if reason == "key_unknown" and (is_named or route.jumps or route.proxy_command):
        return "log in once with ssh and verify the fingerprint, or set stressor_host_key or stressor_known_hosts"
    if reason == "auth" and any(hop.agent_socket for hop in hops):
        return "check the user, and that `ssh-add -l` lists a key or an unexpired certificate that the host accepts"
    if reason == "auth" and not route.key_path:
        return (
            "no key was offered: set ansible_ssh_private_key_file, or load a key with ssh-add "
            "and set stressor_ssh_config: default"
        )
    if reason == "auth" and is_named:
        return "check User and IdentityFile in ssh_config, or load the key with ssh-add and export SSH_AUTH_SOCK"
    if reason in ("silent", "lost", "protocol", "no_route") and hops[0].proxy_command:
        return f"check that the proxy command {hops[0].proxy_command[0]} is logged in and needs no prompt"
    return ""


def check_login(attempt: LoginAttempt) -> tuple[CheckFinding, ...]:
    """Return the route's failure, or else warnings about slowness and noise, or else PASS."""
    if attempt.reason is not None:
        return (_report_failure(attempt, attempt.reason),)
    times = (attempt.login_s, attempt.command_s, *((attempt.sudo_s,) if attempt.become else ()))
    missing = [time_s for time_s in times if time_s is None]
    if missing:
        return (_report_unknown(attempt, "a step timed out", "try the login with `ssh -v`"),)
    return tuple(_find_login_problems(attempt)) or (_report_success(attempt),)


def _find_login_problems(attempt: LoginAttempt) -> Iterator[CheckFinding]:
    login_s, command_s = attempt.login_s or 0.0, attempt.command_s or 0.0
    yield from _check_duration(
        attempt, "login", login_s - command_s, "set UseDNS no and GSSAPIAuthentication no; check PAM"
    )
    yield from _check_duration(attempt, "shell", command_s, "slow .bashrc: return early if not interactive")
    if attempt.become:
        sudo_s = (attempt.sudo_s or 0.0) - command_s
        yield from _check_duration(
            attempt, "sudo -n", sudo_s, "add the hostname to /etc/hosts, because sudo looks it up"
        )
    if attempt.noise_bytes is None:
        yield _report_unknown(attempt, "what the login prints", "ssh HOST true | wc -c")
    elif attempt.noise_bytes > 0:
        text = f"{attempt.route}: {attempt.noise_bytes} bytes printed before the command's output"
        remedy = "noisy .bashrc: print only if [ -t 1 ]"
        yield _LOGIN.warn(text, remedy, attempt.host, code="login-prints-output")
    if _get_total_s(attempt) >= LOGIN_FAIL_S:
        text = f"{attempt.route}: {_get_total_s(attempt):.1f} s, too slow for an abort (limit {LOGIN_FAIL_S:.0f} s)"
        yield _LOGIN.fail(text, "fix this host's login warnings", attempt.host, code="login-too-slow")


def _get_total_s(attempt: LoginAttempt) -> float:
    """Return the time that a kill over a new connection needs for its login and sudo."""
    extra_s = (attempt.sudo_s or 0.0) - (attempt.command_s or 0.0) if attempt.become else 0.0
    return (attempt.login_s or 0.0) + max(extra_s, 0.0)


def _check_duration(attempt: LoginAttempt, part: str, took_s: float, remedy: str) -> Iterator[CheckFinding]:
    if took_s > LOGIN_WARN_S:
        text = f"{attempt.route}: {part} took {took_s:.1f} s (limit {LOGIN_WARN_S:g} s)"
        yield _LOGIN.warn(text, remedy, attempt.host, code="login-slow")


def _report_success(attempt: LoginAttempt) -> CheckFinding:
    sudo = f", sudo {attempt.sudo_s:.2f} s" if attempt.become else ""
    text = f"{attempt.route}: login {attempt.login_s:.2f} s{sudo}"
    return _LOGIN.ok(text, attempt.host)


def _report_failure(attempt: LoginAttempt, reason: str) -> CheckFinding:
    if reason not in _LOGIN_FAILURES:
        return _report_unknown(attempt, f"failed with {reason[:20]}", "try the login with `ssh -v`")
    text, usual_remedy = _LOGIN_FAILURES[reason]
    remedy = attempt.remedy or usual_remedy
    if attempt.host_line:
        text, remedy = describe_start_failure(attempt.host_line), suggest_start_remedy(attempt.host_line)
    return _LOGIN.fail(f"{attempt.route}: {text}", remedy, attempt.host, code=f"login-{reason.replace('_', '-')}")


def _report_unknown(attempt: LoginAttempt, reason: str, remedy: str) -> CheckFinding:
    return _LOGIN.fail_unknown(f"{attempt.route}: {reason}", remedy, attempt.host, code="login-unknown")


# `sshd -T` omits Match blocks, so their effects only show in the timed login.

NAME = "sshd"
_SSHD = Check(NAME)
# After `-s KILL`, the timeout of GNU and busybox exits with 137, and that of uutils with 124.
_SSHD_SCRIPT = """\
limit=''
command -v timeout >/dev/null 2>&1 && limit='timeout -s KILL 5'
$limit sshd -T 2>/dev/null </dev/null | while read -r key value; do
    echo "$key=$value"
    [ "$key $value" = 'usedns yes' ] && [ -n "$limit" ] || continue
    { timeout -s KILL 3 getent hosts 192.0.2.1 >/dev/null </dev/null; } 2>/dev/null
    case $? in 124 | 137) echo 'stressor-lookup=slow' ;; esac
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


def evaluate_output(output: ScriptOutput, demand: SshdDemand) -> tuple[CheckFinding, ...]:
    """Evaluate the script's output. Missing output is only a warning, because the login check measures the effects."""
    reading = parse_reading(NAME, output)
    if isinstance(reading, str):
        return (_SSHD.warn_unknown(reading, "run `sshd -T` as root", output.host, code="sshd-config-unknown"),)
    return evaluate_reading(reading, demand)


def evaluate_reading(reading: HostReading, demand: SshdDemand) -> tuple[CheckFinding, ...]:
    """Return a finding for each problematic setting, or PASS."""
    settings = {key.lower(): values[-1] for key, values in reading.facts.values.items()}
    if "port" not in settings:
        reason = "sshd -T printed nothing"
        return (
            _SSHD.warn_unknown(
                reason, "run `sshd -T` as root and read its error", reading.host, code="sshd-config-unknown"
            ),
        )
    findings = tuple(replace(finding, host=reading.host) for finding in _find_sshd_problems(settings, demand))
    text = f"accepts {demand.handshakes} concurrent logins"
    return findings or (_SSHD.ok(text, reading.host),)


def _find_sshd_problems(settings: Mapping[str, str], demand: SshdDemand) -> Iterator[CheckFinding]:
    yield from _check_max_startups(settings.get("maxstartups", ""), demand.handshakes)
    yield from _check_per_source_startups(settings.get("persourcemaxstartups", "none"), demand.handshakes)
    yield from _check_max_sessions(settings.get("maxsessions", ""), demand.sessions)
    yield from _check_penalties(settings, demand.handshakes)
    yield from _check_forwarding(settings, is_jump=demand.is_jump)
    if settings.get("usedns") == "yes":
        # Only a warning: the login check measures the actual delay and fails if needed.
        slow = settings.get("stressor-lookup") == "slow"
        text = "a lookup currently takes more than 3 s" if slow else "logins hang if DNS is down"
        yield _SSHD.warn(f"UseDNS yes: {text}", "set UseDNS no", code="sshd-use-dns")
    if settings.get("gssapiauthentication") == "yes":
        text = "GSSAPIAuthentication yes: logins may hang if DNS is down"
        yield _SSHD.warn(text, "set GSSAPIAuthentication no", code="sshd-gssapi")


def _report_unknown_setting(name: str, remedy: str) -> CheckFinding:
    return _SSHD.report(CheckLevel.WARN, f"{name} unknown", remedy, code="sshd-config-unknown", unknown=True)


def _check_max_startups(value: str, handshakes: int) -> Iterator[CheckFinding]:
    """Above `begin` sshd drops logins at random, and at `full` it drops all (sshd_config(5)).

    Measured: 10:30:100 accepted 13 to 15 of 16 logins and 37 to 51 of 64; 200 accepted all 64.
    """
    limits = _STARTUPS.fullmatch(value)
    if limits is None:
        yield _report_unknown_setting("MaxStartups", "sshd -T | grep -i maxstartups")
        return
    begin, full = int(limits[1]), int(limits[3])
    if handshakes > begin:
        level = CheckLevel.FAIL if handshakes > full else CheckLevel.WARN
        text = f"MaxStartups {value[:12]}: drops some of {handshakes} logins"
        remedy = f"set MaxStartups {handshakes * 2}:30:{max(handshakes * 4, 100)}"
        yield _SSHD.report(level, text, remedy, code="sshd-max-startups")


def _check_per_source_startups(value: str, handshakes: int) -> Iterator[CheckFinding]:
    """sshd always drops concurrent logins from one address above this limit (OpenSSH 8.5 and later)."""
    if (limit := parse_unsigned_int(value)) is not None and limit < handshakes:
        text = f"PerSourceMaxStartups {value[:6]}: drops some of {handshakes} logins"
        yield _SSHD.fail(
            text, f"set PerSourceMaxStartups {handshakes * 2}, or none", code="sshd-per-source-max-startups"
        )
    elif parse_unsigned_int(value) is None and value != "none":
        remedy = "sshd -T | grep -i persourcemaxstartups"
        yield _report_unknown_setting("PerSourceMaxStartups", remedy)


def _check_max_sessions(value: str, sessions: int) -> Iterator[CheckFinding]:
    """sshd refuses sessions beyond this limit on one connection."""
    if parse_unsigned_int(value) is None:
        yield _report_unknown_setting("MaxSessions", "sshd -T | grep -i maxsessions")
    elif int(value) < sessions:
        text = f"MaxSessions {value[:6]}: {sessions} are needed"
        yield _SSHD.fail(text, f"set MaxSessions {max(sessions, 10)}", code="sshd-max-sessions")


def _check_penalties(settings: Mapping[str, str], handshakes: int) -> Iterator[CheckFinding]:
    """One round of failed logins must not lock the operator out.

    OpenSSH 9.8 and later add a penalty per failed login, and refuse the source once the total reaches `min`.
    """
    value = settings.get("persourcepenalties", "no")
    exempt = settings.get("persourcepenaltyexemptlist", "none")
    if value == "no" or exempt != "none":
        return
    cost_s = {key: float(amount) for key, amount in _PENALTY_S.findall(value)}
    if not {"authfail", "noauth", "min"} <= cost_s.keys():
        yield _report_unknown_setting("PerSourcePenalties", "set PerSourcePenaltyExemptList YOUR-IP")
    elif handshakes * max(cost_s["authfail"], cost_s["noauth"]) >= cost_s["min"]:
        text = f"PerSourcePenalties: {handshakes} failed logins would lock out this machine"
        yield _SSHD.warn(text, "set PerSourcePenaltyExemptList YOUR-IP", code="sshd-per-source-penalties")


def _check_forwarding(settings: Mapping[str, str], *, is_jump: bool) -> Iterator[CheckFinding]:
    """Scrapes and jumps need `local` or `yes`. DisableForwarding overrides both."""
    value = settings.get("allowtcpforwarding", "unknown")
    if settings.get("disableforwarding") == "yes":
        value = "no (DisableForwarding)"
    if value in ("yes", "all", "local"):
        return
    is_unknown = value == "unknown"
    setting = f"AllowTcpForwarding {value[:24]}"
    if is_jump:
        text, remedy = (
            f"{setting}: cannot be used as a jump host",
            ALLOW_FORWARDING,
        )
        yield _SSHD.report(CheckLevel.FAIL, text, remedy, code="sshd-jump-forbidden", unknown=is_unknown)
    else:
        text, remedy = (
            f"{setting}: cannot tunnel to metrics",
            f"install curl if missing; for etcd load, snapshots and profiles, {ALLOW_FORWARDING}",
        )
        yield _SSHD.report(CheckLevel.WARN, text, remedy, code="sshd-forwarding-disabled", unknown=is_unknown)
