---
R2:
  why:
  - 'n1: wedged: stopped'
  stages:
  - stage: revive without a restart
    commands:
    - 'n1 (10 s): sh /run/stressor/recover.sh continue r1 812 1000 /usr/local/bin/etcd  -> done continued'
    until: every host has said that it is done
    always: false
  notes: []
---
R3:
  why:
  - 'n1: wedged: stopped'
  stages:
  - stage: does its storage answer?
    commands:
    - 'n1 (35 s): sh /run/stressor/recover.sh probe r1 /var/lib/etcd 1 30  -> done flushed'
    until: every host has said that it is done
    always: false
  - stage: timers that start the unit, come what may
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh hold r1 180 kubelet.service  -> done held'
    until: every host has said that it is done
    always: false
  - stage: end the wedged etcd
    commands:
    - 'n1 (40 s): sh /run/stressor/recover.sh end r1 1 2379 2380 /var/lib/etcd/member/snap/db 812 1000 /usr/local/bin/etcd stopped  -> done ended'
    until: every host has said that it is done
    always: false
  - stage: start it
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh start r1 kubelet.service  -> done started'
    until: every host has said that it is done
    always: true
  - stage: does it serve?
    commands:
    - 'n1 (8 s): sh /run/stressor/recover.sh read r1 127.0.0.1:2379 /etc/kubernetes/pki/etcd/ca.crt /etc/kubernetes/pki/etcd/client.crt /etc/kubernetes/pki/etcd/client.key  -> done read'
    until: the member serves again, 120 s at most
    always: false
  - stage: give the host back
    commands:
    - 'n1 (15 s): sh /run/stressor/recover.sh release r1 kubelet.service  -> done released'
    until: every host has said that it is done
    always: true
  notes:
  - an API server left without etcd may hold up the kubelet for 34 s
---
Refusal:
  reasons:
  - 'n1: wedged: stopped'
  next_command: 'read etcd''s log on n1: tail -n 50 /var/log/pods/kube-system_etcd-*/etcd/*.log'
  by_hand: []
