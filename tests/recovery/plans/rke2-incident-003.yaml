---
R2:
  why:
  - 'n1: wedged: log pipe'
  - 'n2: wedged: log pipe'
  - 'n3: no leader'
  stages:
  - stage: revive without a restart
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh drain r1 812 1000 /usr/local/bin/etcd  -> done draining'
    - 'n2 (15 s): sh /run/stressor/recover.sh drain r1 812 1000 /usr/local/bin/etcd  -> done draining'
    until: every host has said that it is done
    always: false
  - stage: start units that were stopped
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh start r1 rke2-server.service  -> done started'
    - 'n2 (15 s): sh /run/stressor/recover.sh start r1 rke2-server.service  -> done started'
    - 'n3 (15 s): sh /run/stressor/recover.sh start r1 rke2-server.service  -> done started'
    until: every host has said that it is done
    always: false
  notes:
  - 'n1: its log goes to /run until its etcd is restarted'
  - 'n2: its log goes to /run until its etcd is restarted'
---
R4:
  why:
  - 'n1: wedged: log pipe'
  - 'n2: wedged: log pipe'
  stages:
  - stage: does their storage answer?
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/rancher/rke2/server/db/etcd 1 30  -> done flushed'
    - 'n2 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/rancher/rke2/server/db/etcd 1 30  -> done flushed'
    until: every host has said that it is done
    always: false
  - stage: timers that start the units, come what may
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh hold r1 180 rke2-server.service  -> done held'
    - 'n2 (15 s): sh /run/stressor/recover.sh hold r1 180 rke2-server.service  -> done held'
    until: every host has said that it is done
    always: false
  - stage: stop the units
    commands:
    - 'n1 (125 s): sh /run/stressor/recover.sh stop r1 rke2-server.service 120  -> done stopped'
    - 'n2 (125 s): sh /run/stressor/recover.sh stop r1 rke2-server.service 120  -> done stopped'
    until: every host has said that it is done
    always: false
  - stage: end the wedged etcds
    commands:
    - 'n1 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/rancher/rke2/server/db/etcd/member/snap/db 812 1000 /usr/local/bin/etcd pipe 790 990 /var/lib/rancher/rke2/data/v1/bin/containerd-shim-runc-v2  -> done ended'
    - 'n2 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/rancher/rke2/server/db/etcd/member/snap/db 812 1000 /usr/local/bin/etcd pipe 790 990 /var/lib/rancher/rke2/data/v1/bin/containerd-shim-runc-v2  -> done ended'
    until: every host has said that it is done
    always: false
  - stage: end API servers whose etcd is gone
    commands:
    - 'n1 (16 s): sh /run/stressor/recover.sh end-api r1 1 905 1200 /usr/local/bin/kube-apiserver  -> done ended'
    - 'n2 (16 s): sh /run/stressor/recover.sh end-api r1 1 905 1200 /usr/local/bin/kube-apiserver  -> done ended'
    until: every host has said that it is done
    always: false
  - stage: move dead runtime sockets aside
    commands:
    - 'n1 (10 s): sh /run/stressor/recover.sh socket r1 /run/k3s/containerd/containerd.sock  -> done socket'
    - 'n2 (10 s): sh /run/stressor/recover.sh socket r1 /run/k3s/containerd/containerd.sock  -> done socket'
    until: every host has said that it is done
    always: false
  - stage: start all of them at once
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh start r1 rke2-server.service  -> done started'
    - 'n2 (15 s): sh /run/stressor/recover.sh start r1 rke2-server.service  -> done started'
    until: every host has said that it is done
    always: true
  - stage: does it serve?
    commands: []
    until: a linearizable read is answered, 135 s at most
    always: false
  - stage: give the hosts back
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh release r1 rke2-server.service  -> done released'
    - 'n2 (15 s): sh /run/stressor/recover.sh release r1 rke2-server.service  -> done released'
    until: every host has said that it is done
    always: true
  notes:
  - 'InitialCorruptCheck is on: each member waits 15 s for each silent peer, 15 s here'
---
Refusal:
  reasons:
  - 'n1: wedged: log pipe'
  - 'n2: wedged: log pipe'
  - 'n3: no leader'
  next_command: 'read etcd''s log on n1: tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log'
  by_hand: []
