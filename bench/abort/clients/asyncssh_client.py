"""asyncssh: all hosts from one event loop, cold. Runs in the peers' own environment."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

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

    argv = (str(get_peers_bin() / "python"), "-m", "bench.abort.clients.asyncssh_client")
    with start_resident_client(argv, build_library_job(task)) as request:
        yield make_kill_function(request)


def prepare_handler(job: ClientMessage) -> Callable[[str], ClientMessage]:
    import asyncssh

    key = asyncssh.read_private_key(job["key"])
    acked: dict[str, float] = {}

    async def kill_host(name: str, address: str) -> None:
        async with asyncssh.connect(
            address,
            job["port"],
            username="root",
            client_keys=[key],
            known_hosts=job["known_hosts"],
            kex_algs=["curve25519-sha256"],
            agent_path=None,
            config=None,
            connect_timeout=60,
            login_timeout=60,
        ) as connection:
            result = await connection.run(job["command"])
            if str(result.stdout).startswith("done"):
                acked[name] = now_s()

    async def kill_all_hosts() -> None:
        tasks = [kill_host(name, address) for name, address in job["hosts"].items()]
        await asyncio.gather(*tasks, return_exceptions=True)

    def handle_request(command: str) -> ClientMessage:
        if command == "end":
            return {}
        before_s, started_s = read_own_cpu_s(), now_s()
        asyncio.run(asyncio.wait_for(kill_all_hosts(), 120))
        return build_kill_response(started_s, acked, before_s)

    return handle_request


if __name__ == "__main__":
    serve_commands(prepare_handler)
