"""Run another program so that neither it nor its descendants outlive stressor.

A signal handler cannot do this, because SIGKILL has none. A process group cannot, because Ansible
starts new sessions. PR_SET_PDEATHSIG reaches one process only, and fires when the starting thread
ends. So this file is also a script, which runs between stressor and the program:

    stressor - proxy - reaper - program - descendants

The caller treats the proxy as the program: it has the same streams and exit code, passes SIGTERM
on, and may be killed. It exits when stressor is gone. The reaper has a separate process group, so
it survives a kill of the caller's group, and adopts orphans (PR_SET_CHILD_SUBREAPER). When the
proxy or the program ends, it kills every process that is left.

The script runs without site-packages: import only the standard library here.
"""

import contextlib
import errno
import os
import resource
import signal
import sys
from collections.abc import Iterator, Sequence

_POLL_S = 0.05
_KILL_ROUNDS = 100
"""A process of another user, or one blocked on a disk, may never die."""
_PR_SET_CHILD_SUBREAPER = 36
CANNOT_START = 127
_HANDLED = (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT)


def build_supervised_argv(argv: Sequence[str], *, max_memory_bytes: int = 0) -> tuple[str, ...]:
    """Build the command line that runs `argv` under supervision, as a child of this process.

    Raises OSError if the program is missing or not executable, as `subprocess.Popen` would.
    """
    folders = ("",) if os.sep in argv[0] else os.get_exec_path()
    paths = [path for folder in folders if os.path.isfile(path := os.path.join(folder, argv[0]))]
    if not any(os.access(path, os.X_OK) for path in paths):
        code = errno.EACCES if paths else errno.ENOENT
        raise OSError(code, os.strerror(code), argv[0])
    return (*build_prefix(max_memory_bytes=max_memory_bytes), *argv)


def build_prefix(*, max_memory_bytes: int = 0, keep_on_success: bool = False) -> tuple[str, ...]:
    """Build the arguments that go in front of a command. A command that cannot be started exits with 127.

    `max_memory_bytes` limits each process; 0 is no limit. With `keep_on_success`, a program that
    exits with 0 may leave processes behind.
    """
    options = (os.getpid(), max_memory_bytes, int(keep_on_success))
    return (sys.executable, "-I", "-S", __file__, *map(str, options))


def _run_proxy(parent: int, max_memory_bytes: int, keep_on_success: bool, argv: list[str]) -> int:
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_BLOCK, _HANDLED)
    proxy = os.getpid()
    reaper = os.fork()
    if reaper == 0:
        return _run_reaper(proxy, max_memory_bytes, keep_on_success, argv)
    return _wait_for_child(reaper, parent)


def _run_reaper(proxy: int, max_memory_bytes: int, keep_on_success: bool, argv: list[str]) -> int:
    import ctypes

    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, *map(ctypes.c_ulong, (1, 0, 0, 0)))
    soft, hard = resource.getrlimit(resource.RLIMIT_DATA)
    if max_memory_bytes and (soft == resource.RLIM_INFINITY or soft > max_memory_bytes):
        resource.setrlimit(resource.RLIMIT_DATA, (max_memory_bytes, hard))
    # The program stays in the caller's group, where it may read the terminal.
    group = os.getpgrp()
    os.setpgid(0, 0)
    defaults = (signal.SIGPIPE, signal.SIGXFSZ)  # Python ignores both.
    try:
        program = os.posix_spawnp(argv[0], argv, os.environ, setpgroup=group, setsigmask=(), setsigdef=defaults)
    except OSError as error:
        signal.signal(signal.SIGTTOU, signal.SIG_IGN)
        print(f"{argv[0]} cannot be started: {error.strerror}", file=sys.stderr)
        return CANNOT_START
    code = _wait_for_child(program, proxy)
    if code != 0 or not keep_on_success:
        _kill_descendants()
    return code


def _wait_for_child(child: int, parent: int) -> int:
    """Return the child's exit code, negative for a signal. Returns early when `parent` is gone."""
    while os.getppid() == parent:
        pid, status = os.waitpid(-1, os.WNOHANG)
        if pid == child:
            return os.waitstatus_to_exitcode(status)
        received = None if pid else signal.sigtimedwait(_HANDLED, _POLL_S)
        # The terminal sends SIGINT to the program itself.
        if received is not None and received.si_signo == signal.SIGTERM:
            os.kill(child, signal.SIGTERM)
    return -signal.SIGKILL


def _kill_descendants() -> None:
    """Kill only direct children, whose pids cannot be reused. Their orphans come next."""
    for _ in range(_KILL_ROUNDS):
        try:
            while os.waitpid(-1, os.WNOHANG)[0]:
                pass
        except ChildProcessError:
            return
        for pid in _list_children():
            with contextlib.suppress(PermissionError):
                os.kill(pid, signal.SIGKILL)
        signal.sigtimedwait((signal.SIGCHLD,), _POLL_S)


def _list_children() -> Iterator[int]:
    for name in filter(str.isdecimal, os.listdir("/proc")):
        try:
            with open(f"/proc/{name}/stat", "rb") as file:
                fields = file.read().rpartition(b")")[2].split()
        except OSError:
            continue  # It has ended, or belongs to another user.
        if fields[1:2] == [b"%d" % os.getpid()]:
            yield int(name)


def _exit_like_child(code: int) -> None:
    """Exit with the same code, or die of the same signal."""
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if code != -signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        os.kill(os.getpid(), -code)
    sys.exit(code)


if __name__ == "__main__":
    _exit_like_child(_run_proxy(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3] == "1", sys.argv[4:]))
