"""parallel-ssh (libssh2 under gevent), cold. Runs in the peers' own environment."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from bench.abort.clients.resident import (
    ClientMessage,
    build_kill_response,
    now_s,
    read_own_cpu_s,
    serve_commands,
    start_resident_client,
)

if TYPE_CHECKING:
    from bench.abort.clients.base import KillFunction, KillTask


@contextmanager
def prepare_client(task: KillTask) -> Iterator[KillFunction]:
    """The process is up and the library imported; nothing is connected."""
    from bench.abort.clients.libraries import build_library_job, make_kill_function
    from bench.abort.peers import get_peers_bin

    argv = (str(get_peers_bin() / "python"), "-m", "bench.abort.clients.pssh_client")
    with start_resident_client(argv, build_library_job(task)) as request:
        yield make_kill_function(request)


def prepare_handler(job: ClientMessage) -> Callable[[str], ClientMessage]:
    """The library cannot check host keys against a file, so they are not checked."""
    from gevent.pool import Pool
    from pssh.clients import ParallelSSHClient

    names = {address: name for name, address in job["hosts"].items()}

    def handle_request(command: str) -> ClientMessage:
        if command == "end":
            return {}
        before_s, started_s = read_own_cpu_s(), now_s()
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
        return build_kill_response(started_s, acked, before_s)

    return handle_request


if __name__ == "__main__":
    serve_commands(prepare_handler)
