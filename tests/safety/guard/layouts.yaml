# Layouts of control groups as hosts have them. Each is built from real cgroups and real processes
# (test_layouts.py), so the shape of the paths is all that is taken from elsewhere: `source`.
#
# view       the hierarchies that the host has mounted: v1, v2, hybrid, none
# login      the cgroup of the operator's SSH session, and so of the guard
# services   daemons in the host's mount namespace, by name, and their cgroup
# container  the cgroup of a container. {uid} is the pod's UID, {uid_} with underscores as systemd
#            needs it, {id} the container's
# load       where the load container is instead; by hierarchy where they differ ("*": the others)
# inside     sub-cgroups of it, one process in each; without: two processes in it
# threaded   these sub-cgroups are threaded (their cgroup.procs cannot be read)
# beside     helpers of the host beside the load container, by name, and their cgroup
# twin       a cgroup that a path composed from the UID would name; it exists and is empty
# marks      which marks the load carries: both (else), env, volume, or volume of a deleted pod
# killed     whole: the load's cgroups are remembered and killed as one; alone: process by process
# shells     all: under each shell; else under one
- name: kubeadm-containerd-systemd-v2
  source: kubernetes/kubernetes#106514
  view: v2
  login: user.slice/user-0.slice/session-4.scope
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: &systemd "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{uid_}.slice/\
    cri-containerd-{id}.scope"
  beside: {containerd-shim: system.slice/containerd.service}
  killed: whole
  shells: all

- name: kubeadm-containerd-systemd-v1
  source: netdata/netdata#4868
  view: v1
  login: user.slice
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  beside: {containerd-shim: system.slice/containerd.service}
  killed: whole
  shells: all

- name: kubeadm-containerd-cgroupfs-v1
  source: containerd/containerd#4857
  view: v1
  login: ""
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: &cgroupfs kubepods/burstable/pod{uid}/{id}
  beside: {containerd-shim: system.slice/containerd.service}
  marks: env
  killed: whole

- name: kubeadm-containerd-cgroupfs-v2-guaranteed
  source: kubernetes/kubernetes#109105
  view: v2
  login: system.slice/ssh.service
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: kubepods/pod{uid}/{id}
  marks: volume
  killed: whole

- name: crio-runc-systemd-v2
  source: opencontainers/runc#4620 (crio-conmon scope in the pod's slice), kubernetes/minikube#11280
  view: v2
  login: user.slice/user-1000.slice/session-12.scope
  services: {kubelet: system.slice/kubelet.service, crio: system.slice/crio.service}
  container: &crio "kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{uid_}.slice/\
    crio-{id}.scope"
  beside:
    conmon: "kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{uid_}.slice/\
      crio-conmon-{id}.scope"
  killed: whole

- name: crio-crun-systemd-v2
  source: opencontainers/runc#4072 (crun's sub-cgroup "container" below the scope)
  view: v2
  login: user.slice/user-0.slice/session-4.scope
  services: {kubelet: system.slice/kubelet.service, crio: system.slice/crio.service}
  container: kubepods.slice/kubepods-pod{uid_}.slice/crio-{id}.scope/container
  beside: {conmon: "kubepods.slice/kubepods-pod{uid_}.slice/crio-conmon-{id}.scope"}
  killed: whole

- name: crio-crun-systemd-v1
  source: containers/crun#1012 (the sub-cgroup on v1 as well)
  view: v1
  login: ""
  services: {kubelet: system.slice/kubelet.service, crio: system.slice/crio.service}
  container: kubepods.slice/kubepods-pod{uid_}.slice/crio-{id}.scope/container
  beside: {conmon: "kubepods.slice/kubepods-pod{uid_}.slice/crio-conmon-{id}.scope"}
  marks: volume
  killed: whole

- name: crio-cgroupfs-v1
  source: cri-o/cri-o#812 (crio-ID as the cgroupfs name)
  view: v1
  login: ""
  services: {kubelet: system.slice/kubelet.service, crio: system.slice/crio.service}
  container: kubepods/burstable/pod{uid}/crio-{id}
  beside: {conmon: "kubepods/burstable/pod{uid}/crio-conmon-{id}"}
  killed: whole

- name: openshift-v1
  source: cri-o/cri-o#842, cri-o/cri-o#8904
  view: v1
  login: user.slice
  services:
    kubelet: system.slice/kubelet.service
    crio: system.slice/crio.service
    ovs-vswitchd: system.slice/ovs-vswitchd.service
  container: *crio
  beside:
    conmon: "kubepods.slice/kubepods-besteffort.slice/kubepods-besteffort-pod{uid_}.slice/\
      crio-conmon-{id}.scope"
  killed: whole

- name: k3s-systemd-v2
  source: k3s-io/k3s#2502 (server, containerd and shims in one unit)
  view: v2
  login: user.slice/user-1000.slice/session-1.scope
  services: {k3s-server: system.slice/k3s.service, containerd: system.slice/k3s.service}
  container: *systemd
  beside: {containerd-shim: system.slice/k3s.service}
  killed: whole

- name: k3s-cgroupfs-hybrid
  source: k3s-io/k3s#2587 (/systemd/system.slice), k3s-io/k3s#2548
  view: hybrid
  login: user.slice
  services: {k3s-server: systemd/system.slice, containerd: system.slice/k3s.service}
  container: kubepods/besteffort/pod{uid}/{id}
  beside: {containerd-shim: system.slice/k3s.service}
  marks: env
  killed: whole

- name: rke2-systemd-v2
  source: aquasecurity/kube-bench#1843 (kubelet's flags), k3s-io/k3s#2502
  view: v2
  login: user.slice/user-0.slice/session-4.scope
  services:
    rke2: system.slice/rke2-server.service
    containerd: system.slice/rke2-server.service
    kubelet: system.slice/rke2-server.service
  container: *systemd
  beside: {containerd-shim: system.slice/rke2-server.service}
  killed: whole

- name: rke2-cgroupfs-v1
  source: rancher/rke2#1435 (RHEL 7, v1 only)
  view: v1
  login: ""
  services:
    rke2: system.slice/rke2-agent.service
    containerd: system.slice/rke2-agent.service
    kubelet: system.slice/rke2-agent.service
  container: *cgroupfs
  beside: {containerd-shim: system.slice/rke2-agent.service}
  killed: whole

- name: talos-v2
  source: talos.dev "Cgroups Resource Analysis" (init, system, podruntime, kubepods)
  view: v2
  login: system/runtime
  services:
    machined: init
    apid: system/apid
    containerd: podruntime/runtime
    kubelet: podruntime/kubelet
    etcd: podruntime/etcd
  container: *cgroupfs
  beside: {containerd-shim: podruntime/runtime}
  killed: whole

- name: docker-systemd-v1
  source: cri-o/cri-o#842 (the table's first row)
  view: v1
  login: user.slice
  services: {dockerd: system.slice/docker.service, containerd: system.slice/containerd.service}
  container: "kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{uid_}.slice/\
    docker-{id}.scope"
  beside: {containerd-shim: system.slice/containerd.service}
  killed: whole

- name: kind-node-in-a-container-v2
  source: kubernetes/minikube#11280 (pods below /docker/ID), kind's --cgroup-root=/kubelet
  view: v2
  login: user.slice/user-1000.slice/session-1.scope
  services:
    systemd: docker/4f0c/init.scope
    containerd: docker/4f0c/system.slice/containerd.service
    kubelet: docker/4f0c/kubelet.slice/kubelet.service
  container: "docker/4f0c/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-burstable.slice/\
    kubelet-kubepods-burstable-pod{uid_}.slice/cri-containerd-{id}.scope"
  killed: whole

# Drivers that do not agree.

- name: driver-mismatch-v1
  source: kubernetes/kubernetes#106514 (kubelet systemd, containerd cgroupfs)
  view: v1
  login: user.slice
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: &mismatch "system.slice/containerd.service/\
    kubepods-burstable-pod{uid_}.slice:cri-containerd:{id}"
  beside: {containerd-shim: system.slice/containerd.service}
  killed: whole

- name: driver-mismatch-v2
  source: kubernetes/kubernetes#106514
  view: v2
  login: user.slice/user-0.slice/session-4.scope
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *mismatch
  beside: {containerd-shim: system.slice/containerd.service}
  killed: whole

- name: driver-mismatch-by-hierarchy-v1
  source: kubernetes/kubernetes#36807 (freezer in another place than pids and memory)
  view: v1
  login: user.slice
  services: {kubelet: system.slice/kubelet.service, dockerd: system.slice/docker.service}
  container: BestEffort.slice/BestEffort-pod{uid_}.slice/{id}
  load:
    freezer: BestEffort.slice/BestEffort-pod{uid_}.slice/{id}
    "*": system.slice/docker.service/BestEffort.slice/BestEffort-pod{uid_}.slice/{id}
  killed: whole

- name: in-the-runtimes-own-service-v1
  source: kubernetes/kubernetes#36807, at its worst
  view: v1
  login: user.slice
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *cgroupfs
  load: system.slice/containerd.service
  beside: {containerd-shim: system.slice/containerd.service}
  killed: alone
  shells: all

- name: in-the-runtimes-own-service-v2
  source: kubernetes/kubernetes#36807, at its worst
  view: v2
  login: user.slice/user-0.slice/session-4.scope
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  load: system.slice/containerd.service
  beside: {containerd-shim: system.slice/containerd.service}
  killed: alone

- name: in-the-runtimes-service-by-freezer-alone-hybrid
  source: kubernetes/kubernetes#36807, turned round
  view: hybrid
  login: user.slice
  services: {kubelet: system.slice/kubelet.service, dockerd: system.slice/docker.service}
  container: *systemd
  load: {freezer: system.slice/docker.service, "*": *systemd}
  killed: alone

- name: stale-twin-after-a-change-to-systemd-v2
  source: kubernetes.io "Migrating to the systemd driver" (containers that run keep their cgroup)
  view: v2
  login: user.slice/user-0.slice/session-4.scope
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  twin: *cgroupfs
  killed: whole

- name: load-in-the-old-place-after-a-change-to-systemd-v1
  source: kubernetes.io "Migrating to the systemd driver"
  view: v1
  login: user.slice
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  load: *cgroupfs
  twin: *systemd
  killed: whole

- name: lab-hybrid-freezer-at-the-root
  source: systemd's hybrid layout, a runtime that joins the unified hierarchy only
  view: hybrid
  login: system.slice/ssh.service
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  load: {freezer: "", "*": *systemd}
  killed: whole

# Sub-cgroups of the load's own.

- name: nested-v1
  source: nestybox/sysbox#567 (systemd or another runtime in the container)
  view: v1
  login: ""
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *cgroupfs
  inside: ["", init.scope, system.slice/fio.service, docker/0a1b]
  killed: whole

- name: nested-v2
  source: nestybox/sysbox#567
  view: v2
  login: system.slice/ssh.service
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  inside: [init.scope, system.slice/fio.service, docker/0a1b]
  marks: volume
  killed: whole

- name: nested-with-escaped-names-v2
  source: systemd.unit(5) "String escaping for inclusion in unit names"
  view: v2
  login: system.slice/ssh.service
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  inside: ["", "system.slice/system-fio\\x2djob.slice"]
  killed: alone

- name: a-daemon-in-an-escaped-sub-cgroup-v2
  source: systemd.unit(5) "String escaping for inclusion in unit names"
  view: v2
  login: system.slice/ssh.service
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: kubepods/pod{uid}/{id}
  beside: {agent: "kubepods/pod{uid}/{id}/node\\x2dagent.scope"}
  killed: alone

- name: a-daemon-in-a-hidden-sub-cgroup-v2
  source: cgroup file systems take any name but "." and ".."
  view: v2
  login: system.slice/ssh.service
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: kubepods/pod{uid}/{id}
  beside: {agent: "kubepods/pod{uid}/{id}/.agent"}
  killed: alone

- name: nested-threaded-v2
  source: kernel.org cgroup-v2 "Threads"
  view: v2
  login: system.slice/ssh.service
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  inside: [t0, t1]
  threaded: true
  killed: alone

# Paths that say nothing.

- name: escaped-slice-of-a-template-unit-v1
  source: systemd.unit(5), netdata/netdata#4868 (such names beside kubepods.slice)
  view: v1
  login: user.slice
  services: {kubelet: system.slice/kubelet.service, "k0s-worker": "system.slice/k0s\\x2dworker.slice"}
  container: "system.slice/k0s\\x2dworker.slice/kubepods/pod{uid}/{id}"
  killed: alone

- name: no-cgroup-of-its-own-v1
  source: crun(1) --cgroup-manager=disabled
  view: v1
  login: ""
  services: {kubelet: "", containerd: ""}
  container: *cgroupfs
  load: ""
  killed: alone

- name: no-cgroup-of-its-own-v2
  source: crun(1) --cgroup-manager=disabled
  view: v2
  login: ""
  services: {kubelet: "", containerd: ""}
  container: *systemd
  load: ""
  marks: env
  killed: alone

- name: cgroups-not-to-be-seen
  source: a login into a container or chroot without /sys/fs/cgroup
  view: none
  login: ""
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  killed: alone
  shells: all

- name: pod-deleted-by-force-v2
  source: kubernetes/kubernetes#88613 (a container left behind after its pod), mountinfo "//deleted"
  view: v2
  login: user.slice/user-0.slice/session-4.scope
  services: {kubelet: system.slice/kubelet.service, containerd: system.slice/containerd.service}
  container: *systemd
  marks: deleted
  killed: whole
