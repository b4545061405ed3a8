"""The operator's own `ceph`, `rbd` and `openstack`, asked as children on this machine.

They read their own configuration and secrets; nothing of those passes through here. What they
write as errors is not kept for the same reason: it may quote a line of a configuration. Their argv
is fixed but for names, no shell reads it, and what has not ended at the deadline is killed.
"""

import shlex
from collections.abc import Callable, Sequence
from typing import TypeVar

from stressor.remote.child import run_child
from stressor.remote.deadline import Deadline
from stressor.supervisor import supervise

T = TypeVar("T")


class Silent(Exception):
    """The program gave no answer that could be used; the message says why."""


def ask(argv: Sequence[str], parse: Callable[[str], T | None], deadline: Deadline) -> T:
    """What `parse` makes of the program's output. Raises Silent where it is not installed, ended
    with anything but 0, did not end in time, or printed something else."""
    program = argv[0]
    try:
        ended = run_child(supervise(argv), b"", deadline)
    except OSError as error:
        raise Silent(f"`{program}` cannot be started here: {error.strerror}") from error
    if ended.returncode is None:
        raise Silent(f"`{program}` gave no answer in time")
    if ended.returncode != 0:
        raise Silent(f"`{program}` ended with {ended.returncode}; try it: {shlex.join(argv)}")
    found = parse(ended.stdout.decode("utf-8", "replace"))
    if found is None:
        raise Silent(f"not whole, or not understood: {shlex.join(argv)}")
    return found
