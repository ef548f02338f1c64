- name: Collect the names for this node's certificate
  ansible.builtin.set_fact:
    bellwether_required_names: >-
      {{ [bellwether_addresses[inventory_hostname]] + (_names.split(',') if _names is string else _names) }}
  vars: {_names: "{{ bellwether_certificate_names or [] }}"}
  when: bellwether_is_node

- name: Create the secrets of a new cluster, and renew certificates  # noqa: run-once[task]
  bellwether_prepare_secrets:
    directory: "{{ bellwether_dir }}"
    is_new: "{{ bellwether_hosts | bellwether_may_create_secrets(bellwether_exists) }}"
    names: "{{ dict(_nodes | zip(_nodes | map('extract', hostvars, 'bellwether_required_names'))) }}"
    hosts: "{{ bellwether_hosts }}"
  vars:
    _nodes: "{{ bellwether_nodes | select('in', ansible_play_hosts) | select('in', bellwether_hosts) | list }}"
  register: bellwether_made
  run_once: true

- name: Refuse the secret of another cluster  # noqa: run-once[task]
  ansible.builtin.assert:
    that: bellwether_hosts[item].secret_sum in ['', bellwether_made.secret_sum]
    fail_msg: "{{ item }} has another secret than {{ bellwether_dir }}/secret. No host was changed."
    quiet: true
  loop: "{{ bellwether_hosts | list }}"
  run_once: true

# Without pipelining, Ansible writes the arguments of each task to a file on this machine, where a killed run leaves them.
- name: Keep decrypted secrets out of temporary files  # noqa: var-naming[no-role-prefix]
  ansible.builtin.set_fact: {ansible_pipelining: true, ansible_ssh_pipelining: true}
  when: bellwether_made.is_encrypted

- name: Leave the script that the guides use  # noqa: run-once[task]
  ansible.builtin.copy: {src: issue-cert, dest: "{{ bellwether_dir }}/issue-cert", mode: "0600"}
  delegate_to: localhost
  run_once: true
  vars: {ansible_become: false}
  when: bellwether_made.is_writable
