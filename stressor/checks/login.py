"""Check SSH access: login time, sshd limits and key validity.

Without an armed guard, an abort needs a login by IP address and `sudo -n`. When resolvers are down, UseDNS,
GSSAPIAuthentication and sudo's hostname lookup each add 5 to 60 s.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from stressor.checks.base import Finding, Level, unknown

NAME = "login"
FAIL_S = 7.0
"""A kill over a new SSH connection has 8 s in total, of which process scans take about 1 s."""
WARN_S = 2.0
"""A new login takes 0.13 s on a LAN and 0.9 s with a 100 ms round trip."""
LOCKED = "locked"
"""Failure reason for a key with a passphrase, which was never offered to the host."""
_UNREACHABLE = {
    LOCKED: ("the key has a passphrase, and no agent is used", "use a key without a passphrase, or a hardware key"),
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
class LoginTrial:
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


def judge_login(trial: LoginTrial) -> tuple[Finding, ...]:
    """Return the route's failure, or else warnings about slowness and noise, or else PASS."""
    if trial.reason is not None:
        return (_failed(trial, trial.reason),)
    times = (trial.login_s, trial.command_s, *((trial.sudo_s,) if trial.become else ()))
    missing = [time_s for time_s in times if time_s is None]
    if missing:
        return (_unknown(trial, "a step timed out", "try the login with ssh -v"),)
    return tuple(_found(trial)) or (_passed(trial),)


def _found(trial: LoginTrial) -> Iterator[Finding]:
    login_s, command_s = trial.login_s or 0.0, trial.command_s or 0.0
    yield from _slow(trial, "login", login_s - command_s, "set UseDNS no and GSSAPIAuthentication no; check PAM")
    yield from _slow(trial, "shell", command_s, "slow .bashrc: return early if not interactive")
    if trial.become:
        sudo_s = (trial.sudo_s or 0.0) - command_s
        yield from _slow(trial, "sudo -n", sudo_s, "add the hostname to /etc/hosts, because sudo looks it up")
    if trial.noise_bytes is None:
        yield _unknown(trial, "what the login prints", "ssh HOST true | wc -c")
    elif trial.noise_bytes > 0:
        text = f"{trial.route}: {trial.noise_bytes} bytes before our output"
        remedy = "noisy .bashrc: print only if [ -t 1 ]"
        yield Finding(NAME, trial.host, Level.WARN, text, remedy, code="login-prints-output")
    if _total_s(trial) >= FAIL_S:
        text = f"{trial.route}: {_total_s(trial):.1f} s, too slow for an abort (limit {FAIL_S:.0f} s)"
        yield Finding(NAME, trial.host, Level.FAIL, text, "fix this host's login warnings", code="login-too-slow")


def _total_s(trial: LoginTrial) -> float:
    """Return the time that a kill over a new connection needs for its login and sudo."""
    extra_s = (trial.sudo_s or 0.0) - (trial.command_s or 0.0) if trial.become else 0.0
    return (trial.login_s or 0.0) + max(extra_s, 0.0)


def _slow(trial: LoginTrial, part: str, took_s: float, remedy: str) -> Iterator[Finding]:
    if took_s > WARN_S:
        text = f"{trial.route}: {part} took {took_s:.1f} s (limit {WARN_S:g} s)"
        yield Finding(NAME, trial.host, Level.WARN, text, remedy, code="login-slow")


def _passed(trial: LoginTrial) -> Finding:
    sudo = f", sudo {trial.sudo_s:.2f} s" if trial.become else ""
    text = f"{trial.route}: login {trial.login_s:.2f} s{sudo}"
    return Finding(NAME, trial.host, Level.PASS, text)


def _failed(trial: LoginTrial, reason: str) -> Finding:
    if reason not in _UNREACHABLE:
        return _unknown(trial, f"failed with {reason[:20]}", "try the login with ssh -v")
    text, remedy = _UNREACHABLE[reason]
    return Finding(
        NAME, trial.host, Level.FAIL, f"{trial.route}: {text}", remedy, code=f"login-{reason.replace('_', '-')}"
    )


def _unknown(trial: LoginTrial, why: str, remedy: str) -> Finding:
    return unknown(NAME, trial.host, Level.FAIL, f"{trial.route}: {why}", remedy, code="login-unknown")
