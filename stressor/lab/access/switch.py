"""Set up and tear down the access profiles on a running lab."""

import shutil
from collections.abc import Callable, Mapping

from stressor.lab import cluster
from stressor.lab.access import bastion, etcd_tls, exec_plugin, in_use, kubectl, managed, rancher, services
from stressor.lab.faults import RunningLab
from stressor.lab.presets import ProfileName

_Step = Callable[[RunningLab], None]
_SET_UP: Mapping[ProfileName, _Step] = {
    ProfileName.BASTION: bastion.set_up,
    ProfileName.RANCHER: rancher.set_up,
    ProfileName.EXEC_PLUGIN: exec_plugin.set_up,
    ProfileName.MANAGED: managed.set_up,
    ProfileName.IN_USE: in_use.set_up,
    ProfileName.ETCD_TLS: etcd_tls.set_up,
}
_TEAR_DOWN: Mapping[ProfileName, _Step] = {
    ProfileName.BASTION: bastion.tear_down,
    ProfileName.EXEC_PLUGIN: exec_plugin.tear_down,
    ProfileName.MANAGED: managed.tear_down,
    ProfileName.IN_USE: in_use.tear_down,
    ProfileName.ETCD_TLS: etcd_tls.tear_down,
}


def switch_profile(lab: RunningLab, name: ProfileName) -> None:
    """Change to another profile with the same base, or set the current one up again. Raises LabError."""
    current = ProfileName(lab.state.record.profile)
    # After an interruption the next `lab up` finds this phase, and replaces the lab.
    lab.state.update(phase="starting")
    services.stop_services(lab)
    if current in _TEAR_DOWN:
        _TEAR_DOWN[current](lab)
        _wait_healthy(lab)
    if lab.paths.access.exists():
        shutil.rmtree(lab.paths.access)
    lab.state.update(profile=name.value)
    if name in _SET_UP:
        lab.state.append("folders", str(lab.paths.access))
        lab.paths.operator_home.mkdir(parents=True, mode=0o700)
        _SET_UP[name](lab)
    _wait_healthy(lab)
    lab.state.update(phase="up")


def _wait_healthy(lab: RunningLab) -> None:
    cluster.wait_healthy(lab.state, lab.paths, kubectl.get_program(lab), lab.state.record.hosts)
