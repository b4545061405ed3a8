"""parallel-ssh (libssh2 under gevent), cold. Runs in the peers' own environment."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from bench.abort.clients.resident import Answer, cpu_s, now_s, resident, serve, shot

if TYPE_CHECKING:
    from bench.abort.clients.base import Fire, Task


@contextmanager
def ready(task: "Task") -> "Iterator[Fire]":
    """The process is up and the library imported; nothing is connected."""
    from bench.abort.clients.libraries import fire_of, job_of
    from bench.abort.peers import peers_bin

    argv = (str(peers_bin() / "python"), "-m", "bench.abort.clients.pssh_client")
    with resident(argv, job_of(task)) as ask:
        yield fire_of(ask)


def prepare(job: Answer) -> Callable[[str], Answer]:
    """The library cannot check host keys against a file, so they are not checked."""
    from gevent.pool import Pool
    from pssh.clients import ParallelSSHClient

    names = {address: name for name, address in job["hosts"].items()}

    def answer(word: str) -> Answer:
        if word == "end":
            return {}
        before_s, started_s = cpu_s(), now_s()
        acked: dict[str, float] = {}
        client = ParallelSSHClient(
            list(names),
            user="root",
            port=job["port"],
            pkey=job["key"],
            pool_size=len(names),
            num_retries=1,
            timeout=60,
            allow_agent=False,
            identity_auth=False,
        )

        def read(output: Any) -> None:
            for line in output.stdout or ():
                if line.startswith("done"):
                    acked[names[output.host]] = now_s()

        outputs = client.run_command(job["command"], stop_on_errors=False)
        Pool(len(names)).map(read, outputs)
        return shot(started_s, acked, before_s)

    return answer


if __name__ == "__main__":
    serve(prepare)
