- name: Require logins, without which the other nodes would not answer this host
  ansible.builtin.include_tasks: enable_auth.yml
  when: bellwether_host.auth == 'disabled'

# Only a user sees all members, and `status` alone would go on without a login. They are asked at the addresses from
# before this run, which it may be changing.
- name: Ask the members whether they are ready
  ansible.builtin.shell:
    cmd: |
      IFS= read -r password
      as_root() { bellwether "$@" --user root --password-file <(echo "$password"); }
      as_root user list >/dev/null && as_root member list --output jsonl && as_root status --output jsonl
    executable: /bin/bash
    stdin: "{{ bellwether_root_password }}"
  environment: "{{ bellwether_client | combine({'BELLWETHER_ENDPOINT': _urls | join(',')}) }}"
  vars:
    _urls: "{{ bellwether_states | map(attribute='url') | select }}"
  register: bellwether_status
  changed_when: false
  failed_when: false
  no_log: true

- name: Require a quorum without this node
  ansible.builtin.assert:
    that: _quorum.holds
    fail_msg: >-
      {{ inventory_hostname }} was not restarted, because {% if _quorum.voters %}the ready voters without it are no majority:
      [{{ _quorum.remaining | join(', ') }}] of [{{ _quorum.voters | join(', ') }}]. Bring the others back first, or use
      `bellwether member remove` for one that is gone for good.{% else %}the cluster could not be asked with
      {{ bellwether_dir }}/root.password: {{ bellwether_status.stderr }}.{% endif %} If you accept an outage, or if a
      node is broken, stop its service: the playbook then updates and starts it.
    quiet: true
  vars:
    _quorum: "{{ bellwether_status.stdout_lines | bellwether_quorum_without(inventory_hostname) }}"

- name: Stop and update the node
  ansible.builtin.include_tasks: package.yml
  vars: {bellwether_action: install, bellwether_with_settings: true}

- name: Start the node again
  ansible.builtin.systemd: {name: bellwether, state: started}

- name: Wait for the node
  ansible.builtin.include_tasks: wait.yml
