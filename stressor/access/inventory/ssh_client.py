"""Ask the OpenSSH client for a destination's effective settings (`ssh -G`), and DNS for its addresses."""

import contextlib
import os
import pwd
import re
import shutil
import signal
import socket
import subprocess
import tempfile
from collections.abc import Iterator, Mapping, Sequence

from stressor.access.inventory.route_settings import DEFAULT_SSH_CONFIG, NO_SSH_CONFIG, RouteSettings
from stressor.base.common import userfile
from stressor.base.common.concurrency import Deadline, DeadlineExceeded, TimedCall

SSH_TIMEOUT_S = 10.0
"""`ssh -G` takes 10 ms, unless it runs a `Match exec` command or canonicalizes the name through DNS."""
DNS_TIMEOUT_S = 6.0
"""Long enough for the resolver to try a second name server, which it does after 5 s."""
SYSTEM_CONFIG = "/etc/ssh/ssh_config"
CONFIG_FILES = "config files"
"""The key of the files that ssh read, in its options. It is missing if ssh did not name them."""
_CONFIG_FILE_READ = re.compile(r"^debug1: Reading configuration data (.*?)\r?$", re.MULTILINE)
_DEFAULT_KEYS = ("id_rsa", "id_ecdsa", "id_ecdsa_sk", "id_ed25519", "id_ed25519_sk")
_EXPANDED_HOME = re.compile(r"expanded UserKnownHostsFile '(?:~|%d)/.*' -> '(.*)'")
_PATH_SEPARATOR = re.compile(r" (?=[/~%])")
"""`ssh -G` joins known_hosts paths with spaces and does not quote them."""

SshOptions = Mapping[str, Sequence[str]]
"""The values of each option, by lower-case name."""


class ResolutionError(Exception):
    """A route could not be resolved. The message says why, and what to do."""


def get_home(env: Mapping[str, str]) -> str:
    return env.get("HOME") or get_local_account()[1]


def get_local_account() -> tuple[str, str]:
    """Return the user name and home directory that ssh uses. A container's user may have no passwd entry."""
    try:
        entry = pwd.getpwuid(os.getuid())
    except KeyError:
        return "root", "/"
    return entry.pw_name, entry.pw_dir


def expand_home(path: str, home: str) -> str:
    return home.rstrip("/") + path[1:] if path.startswith("~/") else os.path.expanduser(path)


def query_ssh_options(
    settings: RouteSettings, config_path: str, env: Mapping[str, str], timeout_s: float
) -> SshOptions:
    """Return the options that ssh would use for the destination. Connects to no host. Raises ResolutionError."""
    home, program = get_home(env), shutil.which("ssh", path=env.get("PATH"))
    user_config = os.path.join(home, ".ssh", "config")
    if program is None:
        if config_path == NO_SSH_CONFIG or (config_path == DEFAULT_SSH_CONFIG and not os.path.exists(user_config)):
            return _build_default_options(settings)
        raise ResolutionError("ssh is not installed, so ssh_config cannot be read: install the OpenSSH client")
    argv = [program, "-G", "-T", "-vvv", *(f"-o{option}" for option in settings.options)]
    argv += ("-l", settings.user) if settings.user else ()
    argv += ("-p", str(settings.port)) if settings.port else ()
    try:
        with _select_config(config_path, user_config) as path:
            stdout, stderr = _run_ssh((*argv, "-F", path, "--", settings.destination), env, timeout_s)
    except OSError as error:
        raise ResolutionError(f"ssh -G cannot be started: {error.strerror}") from error
    options = _parse_options(stdout, stderr, home)
    if files := _CONFIG_FILE_READ.findall(stderr):
        # For the default configuration, `path` only included the others, and is gone.
        options[CONFIG_FILES] = [file for file in files if file != path or file == config_path]
    return options


@contextlib.contextmanager
def _select_config(config_path: str, user_config: str) -> Iterator[str]:
    """Yield the argument of `-F`. ssh would find the user's file through the passwd entry and ignore $HOME."""
    if config_path == DEFAULT_SSH_CONFIG:
        with tempfile.NamedTemporaryFile("w", prefix="stressor-ssh-config-") as file:
            pattern = re.sub(r'([][*?"\\])', r"\\\1", user_config)
            file.write(f'Include "{pattern}"\nInclude {SYSTEM_CONFIG}\n')
            file.flush()
            yield file.name
    else:
        yield os.devnull if config_path == NO_SSH_CONFIG else config_path


def _run_ssh(argv: Sequence[str], env: Mapping[str, str], timeout_s: float) -> tuple[str, str]:
    # Files instead of pipes: a daemon started by `Match exec` would keep a pipe open. A new session has no terminal.
    with tempfile.TemporaryFile() as stdout, tempfile.TemporaryFile() as stderr:
        process = subprocess.Popen(
            argv, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, env=env, start_new_session=True
        )
        try:
            process.wait(timeout_s)
        except subprocess.TimeoutExpired as error:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            remedy = "check `Match exec` and CanonicalizeHostname in ssh_config"
            raise ResolutionError(f"ssh -G did not finish within {timeout_s:.0f} s: {remedy}") from error
        stdout.seek(0)
        stderr.seek(0)
        output, log = os.fsdecode(stdout.read()), os.fsdecode(stderr.read())
    if process.returncode != 0:
        errors = [line.strip() for line in log.splitlines() if not line.startswith(("debug", "OpenSSH_"))]
        raise ResolutionError(f"ssh -G failed: {errors[0] if errors else f'exit code {process.returncode}'}")
    return output, log


def _parse_options(stdout: str, debug_log: str, home: str) -> dict[str, list[str]]:
    """Parse the output. Where ssh has expanded `~` from the passwd entry, use `home` instead."""
    options: dict[str, list[str]] = {}
    for line in stdout.splitlines():
        name, _, value = line.partition(" ")
        is_path_list = name.endswith("knownhostsfile")
        options.setdefault(name.lower(), []).extend(_PATH_SEPARATOR.split(value) if is_path_list else (value,))
    if not {"hostname", "user", "port"} <= options.keys():
        raise ResolutionError("ssh -G printed no host name, user or port: install OpenSSH 6.8 or later")
    account_home = get_local_account()[1].rstrip("/")
    agents, known_hosts = options.get("identityagent", []), options.get("userknownhostsfile", [])
    moved = {path: home + path.removeprefix(account_home) for path in (*agents, *known_hosts)}
    # Only the debug log tells an expanded `~` from an absolute path, and it does not mention the agent.
    expanded = {*_EXPANDED_HOME.findall(debug_log), *(path for path in agents if os.path.exists(moved[path]))}
    for paths in (agents, known_hosts):
        paths[:] = [moved[path] if path in expanded else path for path in paths]
    return options


def _build_default_options(settings: RouteSettings) -> SshOptions:
    return {
        "hostname": (settings.destination.lower(),),
        "user": (settings.user or get_local_account()[0],),
        "port": (str(settings.port or 22),),
        "identityfile": tuple(f"~/.ssh/{name}" for name in _DEFAULT_KEYS),
        "userknownhostsfile": ("~/.ssh/known_hosts",),
        "globalknownhostsfile": ("/etc/ssh/ssh_known_hosts",),
    }


def look_up_addresses(name: str, timeout_s: float) -> tuple[str, ...]:
    """Return the name's addresses, IPv4 first. The order does not follow DNS rotation. Raises ResolutionError."""
    try:
        call = TimedCall(lambda: socket.getaddrinfo(name, None, type=socket.SOCK_STREAM))
        answers = call.wait(Deadline.after(timeout_s))
    except DeadlineExceeded as error:
        raise ResolutionError(f"DNS did not answer for `{name}` within {timeout_s:.0f} s") from error
    except (OSError, UnicodeError) as error:
        raise ResolutionError(f"DNS cannot resolve `{name}` ({getattr(error, 'strerror', error)})") from error
    return tuple(sorted({str(answer[4][0]) for answer in answers}, key=lambda address: (":" in address, address)))


def read_known_hosts(path: str) -> str:
    """Return the file's text, or nothing if it cannot be read."""
    try:
        return userfile.decode_text(userfile.read_bytes(path, timeout_s=1.0), "replace")
    except OSError:
        return ""
