from collections.abc import Iterable, Sequence
from pathlib import Path

from stressor.cli.clusters import open_cluster
from stressor.cli.holder import holder
from stressor.cli.identity import refuse_stranger
from stressor.cli.wiring import hostnames
from stressor.cli.wiring_ssh import create_ssh_killer
from stressor.engine.clock import BootClock
from stressor.engine.drill_crew import Crew
from stressor.engine.drill_job import JobDrill, unknown
from stressor.engine.drill_trial import Rehearsal
from stressor.errors import ConfigError, KubeError, Refused
from stressor.model import Host, Inventory, Role
from stressor.remote.connect import connect

API_DEADLINE_S = 5.0


def rehearse_job(site: Inventory, hosts: Sequence[Host], name: str, crew: Crew, state: Path) -> Iterable[Rehearsal]:
    """Test each load host. API errors are reported as an unknown result for every host."""
    workers = [host for host in hosts if Role.WORKER in host.roles]
    if not workers:
        return ()
    if site.load_image is None:
        return unknown(workers, "no load image: set stressor_load_image in the inventory")
    try:
        kube = open_cluster(site)
        nodes = hostnames(site, kube, API_DEADLINE_S)
        refuse_stranger(state, site, kube)
    except (ConfigError, KubeError, Refused) as error:
        return unknown(workers, f"API: {str(error).partition(chr(10))[0]}")
    job = JobDrill(
        name,
        kube,
        site.load_image,
        nodes,
        site.cluster_uid,
        connect,
        create_ssh_killer(),
        BootClock.start(),
        holder(),
        crew,
    )
    return job.run(workers)
