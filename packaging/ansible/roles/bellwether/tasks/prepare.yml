- name: Check the variables
  bellwether_check_variables:

- name: Decide whether the run is safe
  ansible.builtin.import_tasks: inspect.yml
  run_once: true

- name: Leave out the hosts that were not reached
  ansible.builtin.meta: end_host
  when: inventory_hostname not in bellwether_hosts

- name: Read this host's package
  ansible.builtin.stat: {path: "{{ bellwether_package_file }}", follow: true, checksum_algorithm: sha256}
  register: bellwether_package_stat
  delegate_to: localhost
  vars: {ansible_become: false}

- name: Require a package
  ansible.builtin.assert:
    that: bellwether_package_stat.stat.checksum is defined and bellwether_package is search('[.](deb|tar[.]gz)$')
    fail_msg: "bellwether_package must name a .deb or .tar.gz file on this machine, not: {{ bellwether_package_file }}"
    quiet: true

- name: Refuse to rename a member
  ansible.builtin.assert:
    that: not bellwether_host.has_data or bellwether_host.node_id in ['', inventory_hostname]
    fail_msg: >-
      This host has the data of {{ bellwether_host.node_id }}, and a member keeps its name. Call it so in the inventory,
      and put its address into ansible_host. Nothing was changed.
    quiet: true
  when: bellwether_is_node

- name: Refuse settings that the playbook or the service owns
  ansible.builtin.assert:
    that: _refusals | length == 0
    fail_msg: "{{ _refusals | join(' ') }} Nothing was changed."
    quiet: true
  vars: {_refusals: "{{ bellwether_all_settings | bellwether_refused_settings(bellwether_host) }}"}
  when: bellwether_is_node

- name: Refuse to leave a node's data behind
  ansible.builtin.assert:
    that: not bellwether_host.has_data or bellwether_host.data_dir in ['', bellwether_all_settings.data_dir]
    fail_msg: >-
      The data of this node is in {{ bellwether_host.data_dir }}. Set that as data_dir in its bellwether_settings, or
      first follow "Use another directory" in the guide Deployment. Nothing was changed.
    quiet: true

- name: Prepare the secrets on this machine
  ansible.builtin.import_tasks: secrets.yml

- name: Compare the package
  ansible.builtin.set_fact:
    bellwether_needs_package: "{{ bellwether_is_outdated }}"
  changed_when: bellwether_is_outdated

- name: End a dry run for a new host, which has no files to compare
  ansible.builtin.meta: end_host
  when: ansible_check_mode and not (bellwether_host.is_managed and bellwether_host.has_program)

- name: Note the hosts for the later plays
  ansible.builtin.group_by: {key: bellwether_reached}
  changed_when: false

# The keys below need its group, and a later run must know that they are this playbook's.
- name: Install the program on a new host
  ansible.builtin.include_tasks: package.yml
  vars: {bellwether_action: install, bellwether_with_settings: false}
  when: not (bellwether_host.has_program and (bellwether_host.is_managed or bellwether_host.runs))

- name: Install the secret and the certificates, which a node reloads by itself
  bellwether_install_file:
    base64: "{{ lookup('file', bellwether_dir ~ '/' ~ item.file, rstrip=false) | b64encode }}"
    path: /etc/bellwether/{{ item.name }}
    group: "{{ 'root' if item.name.endswith('.crt') else 'bellwether' }}"
    mode: "{{ '0644' if item.name.endswith('.crt') else '0640' }}"
  loop:
    - {file: ca.crt, name: ca.crt}
    - {file: secret, name: secret}
    - {file: "{{ inventory_hostname }}.key", name: node.key}
    - {file: "{{ inventory_hostname }}.crt", name: node.crt}
  loop_control: {label: "{{ item.name }}"}
  when:
    - bellwether_is_node or item.name == 'ca.crt'
    - not (ansible_check_mode and item.file is match(inventory_hostname) and bellwether_has_new_certificate)

- name: Report a certificate that a dry run has not made
  ansible.builtin.debug: {msg: This node would get a new certificate.}
  changed_when: true
  when: ansible_check_mode and bellwether_has_new_certificate

- name: Compare the settings
  ansible.builtin.template: {src: node.toml.j2, dest: /etc/bellwether/node.toml, mode: "0644"}
  check_mode: true
  register: bellwether_config
  when: bellwether_is_node

- name: Decide on a restart
  ansible.builtin.set_fact:
    bellwether_needs_restart: "{{ bellwether_is_node and (bellwether_needs_package or bellwether_config is changed) }}"

- name: Check a new package or setting on all hosts, before any gets it
  ansible.builtin.include_tasks: package.yml
  vars: {bellwether_action: check, bellwether_with_settings: "{{ bellwether_is_node }}"}
  when: bellwether_needs_package or bellwether_needs_restart

- name: Start the nodes
  ansible.builtin.import_tasks: start.yml
  when: bellwether_is_node
