# An ordinary Ansible inventory, also usable with ansible-playbook. `stressor init` drafts one from a
# kubeconfig, a host list or another inventory. `stressor docs inventory` explains every variable.
# stressor reads plain YAML itself; vault values, templates and ranges need ansible-core.
all:
  vars:
    # The cluster's name in files, labels and reports.
    stressor_cluster: staging-1
    # The kubeconfig. A relative path is relative to this file, and `~` is expanded.
    stressor_kubeconfig: ~/.kube/staging-1
    stressor_context: staging-1
    # Pins the cluster's identity, in case a context or address later points elsewhere:
    #   kubectl get ns kube-system -o jsonpath={.metadata.uid}
    # stressor_cluster_uid: 3f2a9c1e-5d0b-4c7e-9a41-8e6f2b7d1c05
    # An image in a registry, and its login. By default, `stressor preflight --prepare` builds and imports one.
    stressor_load_image: registry.example/stressor-load:1
    # stressor_pull_secret: default/registry-login
    # For labs only: allows disk load on storage that is known to be shared with etcd.
    disposable: false
    # Allows phase files to enable unattended recovery of etcd's quorum:
    # stressor_recover_unattended: true
    # For managed clusters (EKS, GKE, AKS), without the group control_plane. Their etcd is not watched:
    # stressor_workers_only: true
    # List bystanders below, or state why there are none:
    # stressor_bystanders_none: "dedicated storage, confirmed by the storage team"
    # Hosts may be names. Apply an ssh_config to all of them: a path, `default` (your own) or `none`.
    # The login settings below override it.
    # stressor_ssh_config: default
    ansible_user: ops
    # Commands run under `sudo -n`. stressor never prompts for a password or stores one.
    ansible_become: true
    ansible_ssh_private_key_file: ~/.ssh/staging
    # Trusted host keys. stressor does not connect to a host whose key is unknown.
    stressor_known_hosts: ~/.ssh/known_hosts
    # Jump hosts for all hosts, outermost first: USER@HOST:PORT, or a mapping.
    # stressor_jumps: [ops@203.0.113.1]

control_plane:
  vars:
    # Optional: preflight discovers both. The URL is as seen from the host.
    etcd_metrics_url: http://127.0.0.1:2381/metrics
    etcd_data_dir: /var/lib/etcd
  hosts:
    cp1:
      ansible_host: 192.0.2.11
      apiserver_url: https://192.0.2.11:6443
      # Fallback SSH routes, tried in order. Unset values come from the host, except the port (22)
      # and the pinned host key.
      # stressor_routes: [{address: 198.51.100.21, user: rescue}]
      # Last resort: a command (argument list, no shell) that powers the host off, run where you abort.
      # stressor_fence: [openstack, server, stop, cp1]
      # Hosts on the same hypervisor share its disks.
      # stressor_hypervisor: kvm7
    cp2: {ansible_host: 192.0.2.12, apiserver_url: "https://192.0.2.12:6443"}
    cp3: {ansible_host: 192.0.2.13, apiserver_url: "https://192.0.2.13:6443"}

# Only if this cluster's etcd runs on hosts that are not nodes. Move the two etcd variables here.
# etcd:
#   hosts:
#     etcd1: {ansible_host: 192.0.2.31}

workers:
  vars:
    scratch_dir: /var/lib/stressor-scratch
  hosts:
    work1:
      ansible_host: 192.0.2.21
      # Pins the host key, or its fingerprint from `ssh-keygen -lf` at the host's console.
      # Without it, the host must be in stressor_known_hosts.
      # stressor_host_key: SHA256:...
    work2:
      ansible_host: 192.0.2.22
      ansible_port: 2222
      # paramiko (default), openssh or local.
      stressor_transport: openssh

# Hosts of other clusters that may share storage, hypervisors or network with this one. They carry
# no load. Their etcd is discovered and watched. A host without etcd needs stressor_etcd_none.
bystanders:
  hosts:
    mgmt1:
      ansible_host: 198.51.100.11
      etcd_metrics_url: http://127.0.0.1:2381/metrics
      etcd_data_dir: /var/lib/rancher/rke2/server/db/etcd
    # mgmt-worker1:
    #   ansible_host: 198.51.100.12
    #   stressor_etcd_none: "a worker node; its etcd is on mgmt1"
