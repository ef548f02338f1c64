- name: Update a host that is not a node
  ansible.builtin.include_tasks: package.yml
  vars: {bellwether_action: install, bellwether_with_settings: false}
  when: bellwether_needs_package and not ansible_check_mode

# A password that an operator has changed stays, both in the cluster and on this host.
- name: Create the user of the backup
  ansible.builtin.shell:
    cmd: |
      IFS= read -r root; IFS= read -r backup
      as() { bellwether "${@:2}" --user $1 --password-file <(echo "${!1}"); }
      as backup user list >/dev/null 2>&1 && exit
      echo changed
      [ {{ ansible_check_mode }} = False ] || exit 0
      as root user add backup <<<"$backup" || [[ $(as backup user list 2>&1) = *"permission denied"* ]] || exit
      as root user grant-role backup root
    stdin: "{{ bellwether_root_password }}\n{{ lookup('file', bellwether_dir ~ '/backup.password') }}"
    executable: /bin/bash
  environment: "{{ bellwether_client }}"
  register: bellwether_login
  check_mode: false
  changed_when: bellwether_login.stdout != ''
  failed_when: false
  no_log: true

- name: Require that user
  ansible.builtin.fail:
    msg: >-
      The user backup cannot log in: "{{ bellwether_login.stderr }}".
      If you have changed its password or root's, put the new one into {{ bellwether_dir }}/backup.password or
      root.password.
  when: bellwether_login.rc != 0

- name: Install the password of the backup
  bellwether_install_file:
    base64: "{{ lookup('file', bellwether_dir ~ '/backup.password', rstrip=false) | b64encode }}"
    path: /etc/bellwether/backup.password
    group: bellwether-backup
    mode: "0640"

- name: Write the settings of the backup
  ansible.builtin.template: {src: backup.env.j2, dest: /etc/bellwether/backup.env, mode: "0644"}

- name: Ask whether the backup has worked with these files
  ansible.builtin.command: sha256sum --check --status /etc/bellwether/ansible.backup
  register: bellwether_backup_files
  check_mode: false
  changed_when: false
  failed_when: false

- name: Start the backup
  ansible.builtin.systemd:
    name: bellwether-backup
    enabled: true
    state: "{{ 'restarted' if bellwether_backup_files.rc or bellwether_login is changed else 'started' }}"
  register: bellwether_backup_start

# To the task above, a service that systemd keeps restarting counts as started.
- name: Ask whether the backup has crashed
  ansible.builtin.command: systemctl show --property NRestarts,SubState bellwether-backup  # noqa: command-instead-of-module
  register: bellwether_backup_state
  changed_when: false

- name: Wait until the backup saves a new write
  ansible.builtin.shell: |
    rm -f /etc/bellwether/ansible.backup
    probe=$(date +%s)
    bellwether put backup-probe $probe --user backup --password-file /etc/bellwether/backup.password || exit
    is_saved() { [ "$(bellwether get backup-probe --from /var/lib/bellwether-backup 2>/dev/null)" = $probe ]; }
    # A backup can also save the write first, and crash then.
    process() { systemctl show --property MainPID --value bellwether-backup; }
    keeps_running() { before=$(process); sleep 5; [ $before != 0 ] && [ $before = $(process) ]; }
    until is_saved && keeps_running; do
        if [ $SECONDS -gt {{ bellwether_wait_seconds | int }} ]; then
            echo "The backup does not keep running, or does not save new writes." >&2
            bellwether get backup-probe --from /var/lib/bellwether-backup >&2
            journalctl --unit bellwether-backup --output cat --lines 10 >&2
            exit 1
        fi
        sleep 1
    done
    umask 077
    sha256sum /etc/bellwether/{ansible.state,ca.crt,backup.env,backup.password} >/etc/bellwether/ansible.backup
  args: {executable: /bin/bash}
  environment: "{{ bellwether_client }}"
  changed_when: bellwether_backup_start is changed
  when:
    - not ansible_check_mode
    - bellwether_backup_start is changed or bellwether_backup_state.stdout_lines | sort != ['NRestarts=0', 'SubState=running']
