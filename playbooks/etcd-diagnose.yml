---
# Diagnoses each etcd member. Read-only, with or without --check.
#
#   ansible-playbook -i INVENTORY playbooks/etcd-diagnose.yml
#
# The playbook only collects: `stressor diagnose --command` supplies each command, and `stressor diagnose --answers`
# evaluates the output. Hosts need sh, and curl to query etcd; they need no Python.
# With -e stressor_answers=/PATH/FILE the output is saved to that file, for evaluation on another machine.

- name: Collect the state of the etcd members
  hosts: "control_plane{{ ':etcd:!bystanders' if 'etcd' in groups else '' }}"
  gather_facts: false
  ignore_unreachable: true
  vars:
    ansible_ssh_use_tty: false
    stressor_command: "{{ stressor_program | default(ansible_playbook_python ~ ' -m stressor') }}"
  tasks:
    - name: Start from the inventory's variables
      ansible.builtin.set_fact:
        stressor_told: {}
        stressor_reached: true
        stressor_member:
          etcd_data_dir: "{{ etcd_data_dir | default('') }}"
          etcd_metrics_url: "{{ etcd_metrics_url | default('') }}"
          etcd_role: >-
            {{ 'etcd' if 'etcd' in group_names and groups['etcd'] | difference(groups['control_plane'])
               | difference(groups['bystanders'] | default([])) else '' }}

    - name: Run the probes in order
      ansible.builtin.include_tasks:
        file: tasks/etcd-ask.yml
      loop: [look, config, member, look_again]
      loop_control:
        loop_var: stressor_question

- name: Report the diagnosis
  hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_become: false
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    stressor_command: "{{ stressor_program | default(ansible_playbook_python ~ ' -m stressor') }}"
    stressor_hosts: >-
      {{ groups['all'] | map('extract', hostvars) | selectattr('stressor_told', 'defined')
         | map(attribute='inventory_hostname') | list }}
    stressor_document:
      schema_version: 1
      hosts: "{{ dict(stressor_hosts | zip(stressor_hosts | map('extract', hostvars, 'stressor_told'))) }}"
      members: "{{ dict(stressor_hosts | zip(stressor_hosts | map('extract', hostvars, 'stressor_member'))) }}"
  tasks:
    - name: Save the output
      ansible.builtin.copy:
        content: "{{ stressor_document | to_json }}"
        dest: "{{ stressor_answers }}"
        mode: "0600"
      when: stressor_answers is defined

    - name: Evaluate the output
      ansible.builtin.command:
        cmd: "{{ stressor_command }} diagnose --answers -"
        stdin: "{{ stressor_document | to_json }}"
      register: stressor_verdict
      changed_when: false
      # 6: inconclusive. 7: a member is unhealthy.
      failed_when: stressor_verdict.rc not in [0, 6, 7]
      check_mode: false
      when: stressor_answers is not defined

    - name: Show the verdict
      ansible.builtin.debug:
        msg: "{{ stressor_verdict.stdout_lines }}"
      when: stressor_answers is not defined
