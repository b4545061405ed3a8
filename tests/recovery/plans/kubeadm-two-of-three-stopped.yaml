---
R2:
  why:
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  stages:
  - stage: revive without a restart
    commands:
    - 'n1 (10 s): sh /run/stressor/recover.sh continue r1 812 1000 /usr/local/bin/etcd  -> done continued'
    - 'n2 (10 s): sh /run/stressor/recover.sh continue r1 812 1000 /usr/local/bin/etcd  -> done continued'
    until: every host has said that it is done
    always: false
  notes: []
---
R4:
  why:
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  stages:
  - stage: does their storage answer?
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    - 'n2 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    until: every host has said that it is done
    always: false
  - stage: timers that start the units, come what may
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh hold r1 180 kubelet.service  -> done held'
    - 'n2 (15 s): sh /run/stressor/recover.sh hold r1 180 kubelet.service  -> done held'
    until: every host has said that it is done
    always: false
  - stage: stop the units
    commands:
    - 'n1 (125 s): sh /run/stressor/recover.sh stop r1 kubelet.service 120  -> done stopped'
    - 'n2 (125 s): sh /run/stressor/recover.sh stop r1 kubelet.service 120  -> done stopped'
    until: every host has said that it is done
    always: false
  - stage: end the wedged etcds
    commands:
    - 'n1 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/etcd/member/snap/db 812 1000 /usr/local/bin/etcd stopped  -> done ended'
    - 'n2 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/etcd/member/snap/db 812 1000 /usr/local/bin/etcd stopped  -> done ended'
    until: every host has said that it is done
    always: false
  - stage: end API servers whose etcd is gone
    commands:
    - 'n1 (16 s): sh /run/stressor/recover.sh end-api r1 1 905 1200 /usr/local/bin/kube-apiserver  -> done ended'
    - 'n2 (16 s): sh /run/stressor/recover.sh end-api r1 1 905 1200 /usr/local/bin/kube-apiserver  -> done ended'
    until: every host has said that it is done
    always: false
  - stage: start all of them at once
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh start r1 kubelet.service  -> done started'
    - 'n2 (15 s): sh /run/stressor/recover.sh start r1 kubelet.service  -> done started'
    until: every host has said that it is done
    always: true
  - stage: does it serve?
    commands:
    - 'n1 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    - 'n2 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    - 'n3 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    until: a linearizable read is answered, 135 s at most
    always: false
  - stage: give the hosts back
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh release r1 kubelet.service  -> done released'
    - 'n2 (15 s): sh /run/stressor/recover.sh release r1 kubelet.service  -> done released'
    until: every host has said that it is done
    always: true
  notes:
  - 'InitialCorruptCheck is on: each member waits 15 s for each silent peer, 15 s here'
---
Refusal:
  reasons:
  - 'n1: wedged: stopped'
  - 'n2: wedged: stopped'
  - 'n3: no leader'
  next_command: 'read etcd''s log on n1: tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log'
  by_hand: []
