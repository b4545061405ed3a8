"""asyncssh: all hosts from one event loop, cold. Runs in the peers' own environment."""

import asyncio
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from bench.abort.clients.resident import Answer, cpu_s, now_s, resident, serve, shot

if TYPE_CHECKING:
    from bench.abort.clients.base import Fire, Task


@contextmanager
def ready(task: "Task") -> "Iterator[Fire]":
    """The process is up and the library imported; nothing is connected."""
    from bench.abort.clients.libraries import fire_of, job_of
    from bench.abort.peers import peers_bin

    argv = (str(peers_bin() / "python"), "-m", "bench.abort.clients.asyncssh_client")
    with resident(argv, job_of(task)) as ask:
        yield fire_of(ask)


def prepare(job: Answer) -> Callable[[str], Answer]:
    import asyncssh

    key = asyncssh.read_private_key(job["key"])
    acked: dict[str, float] = {}

    async def one(name: str, address: str) -> None:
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
            said = await connection.run(job["command"])
            if str(said.stdout).startswith("done"):
                acked[name] = now_s()

    async def all_hosts() -> None:
        tasks = [one(name, address) for name, address in job["hosts"].items()]
        await asyncio.gather(*tasks, return_exceptions=True)

    def answer(word: str) -> Answer:
        if word == "end":
            return {}
        before_s, started_s = cpu_s(), now_s()
        asyncio.run(asyncio.wait_for(all_hosts(), 120))
        return shot(started_s, acked, before_s)

    return answer


if __name__ == "__main__":
    serve(prepare)
