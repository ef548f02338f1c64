# No facts are gathered, because a host that is down has none. The default below would hide the missing value.
- name: Refuse an address that has no value
  ansible.builtin.assert:
    that: ('bellwether_address' not in hostvars[item] | list) or (_address | length > 0 and '{' not in _address)
    fail_msg: >-
      bellwether_address of {{ item }} is empty, or depends on a fact or a variable that is not defined. The playbook
      gathers no facts, so write the address into the inventory. Nothing was changed.
    quiet: true
  vars:
    _address: "{{ hostvars[item].bellwether_address | default('', true) | string }}"
  loop: "{{ bellwether_nodes }}"

- name: Find the addresses of the nodes
  ansible.builtin.set_fact:
    bellwether_addresses: "{{ bellwether_addresses | default({}) | combine({item: _address}) }}"
    bellwether_urls: "{{ bellwether_urls | default({}) | combine({item: 'https://' ~ _host ~ ':' ~ _port}) }}"
  vars:
    _address: "{{ hostvars[item].bellwether_address | default(hostvars[item].ansible_host) | default(item) }}"
    _host: "{{ '[' ~ _address ~ ']' if ':' in _address else _address }}"
    _port: "{{ hostvars[item].bellwether_settings.port | default(4000) }}"
  loop: "{{ bellwether_nodes }}"

- name: Inspect every host, also beyond --limit
  ansible.builtin.script: inspect {{ (bellwether_urls[item] | default('0')).split(':') | last }}
  delegate_to: "{{ item }}"
  loop: "{{ (bellwether_nodes + bellwether_backups) | unique }}"
  register: bellwether_inspection
  ignore_unreachable: true
  # Otherwise an unreachable host still ends a play with any_errors_fatal.
  ignore_errors: true
  check_mode: false
  changed_when: false

- name: Read the results
  ansible.builtin.set_fact:
    bellwether_hosts: >-
      {{ dict(_reached | map(attribute='item') | zip(_reached | map(attribute='stdout_lines') | map('last') | map('from_json'))) }}
  vars:
    _reached: "{{ bellwether_inspection.results | selectattr('rc', 'defined') | rejectattr('rc') | list }}"

- name: Refuse a cluster that this playbook did not set up
  ansible.builtin.assert:
    that: not bellwether_hosts[item] | bellwether_is_foreign(bellwether_hosts)
    fail_msg: >-
      {{ item }} has a node, data or a backup that this playbook did not set up, or its port is taken. Nothing was
      changed. Continue to manage that cluster by hand, or take the host out of the inventory. If it belongs to this
      playbook's cluster, and you have reinstalled or restored it, create an empty /etc/bellwether/ansible.state there.
    quiet: true
  loop: "{{ bellwether_hosts | list }}"

- name: Bootstrap only with every host
  ansible.builtin.assert:
    that: bellwether_exists or _missing | length == 0
    fail_msg: >-
      No cluster was found, and a new one needs every host. These are outside --limit, or their inspection failed above:
      {{ _missing | join(', ') }}. Nothing was changed.
    quiet: true
  vars:
    _missing: "{{ bellwether_hosts | bellwether_missing_for_bootstrap(bellwether_nodes, bellwether_backups, ansible_play_hosts) }}"

- name: Refuse to replace a cluster whose data is gone
  ansible.builtin.assert:
    that: not bellwether_exists or bellwether_states | selectattr('has_data') | list | length > 0
    fail_msg: >-
      These hosts or {{ bellwether_dir }} belong to a cluster, but no host that was reached has data. Nothing was changed.
      Mount the disks, or follow "Restore a backup" in the guide Recovery. A new cluster needs its own directory in
      bellwether_secrets, and hosts that are new or have been through "Uninstall" in the guide Deployment.
    quiet: true
