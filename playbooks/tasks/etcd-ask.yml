---
# One probe of a diagnosis. stressor chooses the command from the output so far.

- name: "Choose the command: {{ stressor_question }}"
  ansible.builtin.command:
    cmd: "{{ stressor_command }} diagnose --command {{ stressor_question }} --answers -"
    stdin: "{{ stressor_so_far | to_json }}"
  vars:
    ansible_become: false
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    stressor_so_far:
      schema_version: 1
      hosts: "{{ {inventory_hostname: stressor_told} }}"
      members: "{{ {inventory_hostname: stressor_member} }}"
  delegate_to: localhost
  register: stressor_next
  changed_when: false
  failed_when: stressor_next.rc != 0
  check_mode: false
  when: stressor_reached

- name: "Run the probe: {{ stressor_question }}"
  ansible.builtin.raw: "{{ stressor_next.stdout }}"
  register: stressor_said
  changed_when: false
  failed_when: false
  check_mode: false
  timeout: "{{ 60 if stressor_question == 'member' else 20 }}"
  when: stressor_reached

- name: Record the output
  ansible.builtin.set_fact:
    stressor_told: "{{ stressor_told | combine({stressor_question: stressor_said}) }}"
    # A host that failed to answer once is skipped from then on.
    stressor_reached: "{{ stressor_said.rc is defined }}"
  when: stressor_reached
