from collections.abc import Iterable, Sequence
from pathlib import Path

from stressor.abort.factory import create_ssh_killer
from stressor.cluster.connect import fetch_hostname_labels, open_cluster
from stressor.cluster.identity import verify_cluster_identity
from stressor.cluster.lock import get_lock_holder_id
from stressor.common.clock import BootClock
from stressor.engine.drill_crew import DrillWorkers
from stressor.engine.drill_job import JobDrill, build_untested_results
from stressor.engine.drill_trial import BackstopResult
from stressor.errors import ConfigError, KubeError, Refused
from stressor.model import Host, Inventory, Role
from stressor.ssh.connect import connect

API_DEADLINE_S = 5.0


def run_job_drill(
    inventory: Inventory, hosts: Sequence[Host], name: str, workers: DrillWorkers, state_dir: Path
) -> Iterable[BackstopResult]:
    """Test each load host. API errors are reported as an unknown result for every host."""
    load_hosts = [host for host in hosts if Role.WORKER in host.roles]
    if not load_hosts:
        return ()
    if inventory.load_image is None:
        return build_untested_results(load_hosts, "no load image: set stressor_load_image in the inventory")
    try:
        kube = open_cluster(inventory)
        nodes = fetch_hostname_labels(inventory, kube, API_DEADLINE_S)
        verify_cluster_identity(state_dir, inventory, kube)
    except (ConfigError, KubeError, Refused) as error:
        return build_untested_results(load_hosts, f"API: {str(error).partition(chr(10))[0]}")
    job = JobDrill(
        name,
        kube,
        inventory.load_image,
        nodes,
        inventory.cluster_uid,
        connect,
        create_ssh_killer(),
        BootClock.start(),
        get_lock_holder_id(),
        workers,
    )
    return job.run(load_hosts)
