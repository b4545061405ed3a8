"""Advise on a login that worked but ran no command. The host's last line is the only sign of the cause."""

import re

PENALTY_ADVICE = "after refused logins, sshd's PerSourcePenalties may block this machine"
_ADVICE_BY_PATTERN = (
    (
        r"password (has )?expired|password change required|change your password",
        "renew the user's password on the host, or stop its ageing with `chage -M -1 USER`",
    ),
    (r"account (has )?expired", "extend the account on the host with `chage -E -1 USER`"),
    (r"log ?in as (the )?user", "log in as that user: pass --user to `stressor init`, or set ansible_user"),
    (r"account is currently not available", "give the user a login shell, or log in as another"),
    (r"sudo.*must have a tty", "set `Defaults !requiretty` in sudoers for this user"),
    (r"sudo.*not found", "install sudo, or log in as root"),
    (
        r"password is required|authentication is required|not in the sudoers|not allowed to|may not run sudo",
        "allow this user sudo without a password (NOPASSWD)",
    ),
)


def suggest_start_remedy(host_line: str) -> str:
    """For a line that it does not know, the advice names no cause."""
    for pattern, advice in _ADVICE_BY_PATTERN:
        if re.search(pattern, host_line, re.IGNORECASE):
            return advice
    return "log in with ssh as this user, and try `true` and `sudo -n true` there"


def describe_start_failure(host_line: str) -> str:
    printable = "".join(char if char.isprintable() else "?" for char in host_line[:200])
    return f"the command did not start, and the host says: {printable}"
