- name: Update a node that no quorum needs
  ansible.builtin.include_tasks: package.yml
  vars: {bellwether_action: install, bellwether_with_settings: true}
  when:
    - bellwether_needs_restart and not ansible_check_mode
    - not bellwether_host | bellwether_needs_rolling_restart(bellwether_hosts, bellwether_exists)

- name: Start the node
  ansible.builtin.systemd: {name: bellwether, state: started, enabled: true}

- name: Wait for the node
  ansible.builtin.include_tasks: wait.yml
  when: not (ansible_check_mode or bellwether_needs_restart)

- name: Note that the cluster has formed
  ansible.builtin.set_fact: {bellwether_has_formed: true}

- name: Let a node that loses its data rejoin, instead of bootstrapping
  ansible.builtin.replace: {path: /etc/bellwether/node.toml, regexp: ^peers =, replace: join =}
