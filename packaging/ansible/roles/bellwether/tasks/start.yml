# A node of a cluster that has not formed may be waiting at a wrong address.
- name: Update a node that no quorum needs
  ansible.builtin.include_tasks: package.yml
  vars: {bellwether_action: install, bellwether_with_settings: true}
  when:
    - bellwether_needs_restart and not ansible_check_mode
    - not bellwether_host.runs or not (bellwether_exists or bellwether_states | selectattr('is_ready') | list)

- name: Start the node
  ansible.builtin.systemd: {name: bellwether, state: started, enabled: true}

- name: Wait for the node
  ansible.builtin.include_tasks: wait.yml
  when: not (ansible_check_mode or bellwether_needs_restart)

- name: Note that the cluster has formed
  ansible.builtin.set_fact: {bellwether_has_formed: true}

- name: Let a node that loses its data rejoin, instead of bootstrapping
  ansible.builtin.replace: {path: /etc/bellwether/node.toml, regexp: ^peers =, replace: join =}

- name: Ask whether authentication is on
  ansible.builtin.command: bellwether auth status
  environment: "{{ bellwether_client }}"
  register: bellwether_auth
  check_mode: false
  changed_when: bellwether_auth.stdout == 'disabled'
  # A node that still has its former address or is broken must get to its restart.
  failed_when: bellwether_auth.rc != 0 and not (ansible_check_mode or bellwether_needs_restart)

- name: Turn authentication on
  ansible.builtin.command: {cmd: bellwether auth enable, stdin: "{{ bellwether_root_password }}"}
  environment: "{{ bellwether_client }}"
  changed_when: true
  no_log: true
  when: bellwether_auth is changed and inventory_hostname == ansible_play_hosts | select('in', bellwether_nodes) | first
