all:
  vars:
    ansible_user: root
    ansible_ssh_private_key_file: /mnt/.ssh/id_ed25519
    stressor_host_key: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIBff7Imz9sTm0ChQkyT6fArfnwtxyrykOYrzgQlMdmAW
    stressor_cluster: lab
    stressor_load_image: load:1
    etcd_metrics_url: http://127.0.0.1:2381/metrics
    apiserver_url: https://192.0.2.1:6443
    disposable: true
  children:
    control_plane:
      hosts:
        node1: {ansible_host: 192.0.2.1}
        node2: {ansible_host: 192.0.2.2}
        node3: {ansible_host: 192.0.2.3}
    workers:
      hosts: {node1: {}, node2: {}, node3: {}}
