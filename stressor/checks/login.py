"""Check SSH access: login time, sshd limits and key validity.

Without an armed guard, an abort needs a login by IP address and `sudo -n`. When resolvers are down, UseDNS,
GSSAPIAuthentication and sudo's hostname lookup each add 5 to 60 s.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from stressor.common.checks import CheckFinding, CheckLevel, make_unknown_finding

LOGIN_CHECK = "login"
LOGIN_FAIL_S = 7.0
"""A kill over a new SSH connection has 8 s in total, of which process scans take about 1 s."""
LOGIN_WARN_S = 2.0
"""A new login takes 0.13 s on a LAN and 0.9 s with a 100 ms round trip."""
KEY_LOCKED = "locked"
"""Failure reason for a key with a passphrase, which was never offered to the host."""
_LOGIN_FAILURES = {
    KEY_LOCKED: ("the key has a passphrase, and no agent is used", "use a key without a passphrase, or a hardware key"),
    "refused": ("nothing listens on the port", "check that sshd is running and that the port is correct"),
    "no_route": ("no route to the address", "check the address and VPN; for a jump host, set stressor_jumps"),
    "silent": ("no answer in time", "check whether the host is down, a firewall drops SSH, or sshd hangs"),
    "auth": ("the key was refused", "check authorized_keys and the key path, or wait for the route's back-off"),
    "key_changed": ("the host key has changed", "find out why before trusting the new key"),
    "key_unknown": ("the host key is not known", "set stressor_host_key or stressor_known_hosts"),
    "sudo": ("sudo asks for a password, or refuses", "set NOPASSWD in sudoers for this user"),
    "forbidden": ("sshd forbids the jump", "set AllowTcpForwarding yes on the jump host"),
    "lost": ("the connection was lost", "check the network and sshd's MaxStartups"),
    "protocol": ("the SSH handshake failed", "check the port, the banner and the key exchange algorithms"),
}


@dataclass(frozen=True, slots=True)
class LoginAttempt:
    """One login attempt on one route. Measurements are None if skipped or unanswered.

    `login_s` runs from connecting to the end of the first command. `command_s` times a no-op on that connection, and
    `sudo_s` the same under `sudo -n`. `noise_bytes` is output before the command's own. `reason` is an
    UnreachableReason value or KEY_LOCKED if the attempt failed.
    """

    host: str
    route: str
    login_s: float | None = None
    command_s: float | None = None
    sudo_s: float | None = None
    noise_bytes: int | None = None
    reason: str | None = None
    become: bool = False


def check_login(attempt: LoginAttempt) -> tuple[CheckFinding, ...]:
    """Return the route's failure, or else warnings about slowness and noise, or else PASS."""
    if attempt.reason is not None:
        return (_report_failure(attempt, attempt.reason),)
    times = (attempt.login_s, attempt.command_s, *((attempt.sudo_s,) if attempt.become else ()))
    missing = [time_s for time_s in times if time_s is None]
    if missing:
        return (_report_unknown(attempt, "a step timed out", "try the login with ssh -v"),)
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
        text = f"{attempt.route}: {attempt.noise_bytes} bytes before our output"
        remedy = "noisy .bashrc: print only if [ -t 1 ]"
        yield CheckFinding(LOGIN_CHECK, attempt.host, CheckLevel.WARN, text, remedy, code="login-prints-output")
    if _get_total_s(attempt) >= LOGIN_FAIL_S:
        text = f"{attempt.route}: {_get_total_s(attempt):.1f} s, too slow for an abort (limit {LOGIN_FAIL_S:.0f} s)"
        yield CheckFinding(
            LOGIN_CHECK, attempt.host, CheckLevel.FAIL, text, "fix this host's login warnings", code="login-too-slow"
        )


def _get_total_s(attempt: LoginAttempt) -> float:
    """Return the time that a kill over a new connection needs for its login and sudo."""
    extra_s = (attempt.sudo_s or 0.0) - (attempt.command_s or 0.0) if attempt.become else 0.0
    return (attempt.login_s or 0.0) + max(extra_s, 0.0)


def _check_duration(attempt: LoginAttempt, part: str, took_s: float, remedy: str) -> Iterator[CheckFinding]:
    if took_s > LOGIN_WARN_S:
        text = f"{attempt.route}: {part} took {took_s:.1f} s (limit {LOGIN_WARN_S:g} s)"
        yield CheckFinding(LOGIN_CHECK, attempt.host, CheckLevel.WARN, text, remedy, code="login-slow")


def _report_success(attempt: LoginAttempt) -> CheckFinding:
    sudo = f", sudo {attempt.sudo_s:.2f} s" if attempt.become else ""
    text = f"{attempt.route}: login {attempt.login_s:.2f} s{sudo}"
    return CheckFinding(LOGIN_CHECK, attempt.host, CheckLevel.PASS, text)


def _report_failure(attempt: LoginAttempt, reason: str) -> CheckFinding:
    if reason not in _LOGIN_FAILURES:
        return _report_unknown(attempt, f"failed with {reason[:20]}", "try the login with ssh -v")
    text, remedy = _LOGIN_FAILURES[reason]
    return CheckFinding(
        LOGIN_CHECK,
        attempt.host,
        CheckLevel.FAIL,
        f"{attempt.route}: {text}",
        remedy,
        code=f"login-{reason.replace('_', '-')}",
    )


def _report_unknown(attempt: LoginAttempt, reason: str, remedy: str) -> CheckFinding:
    return make_unknown_finding(
        LOGIN_CHECK, attempt.host, CheckLevel.FAIL, f"{attempt.route}: {reason}", remedy, code="login-unknown"
    )
