- name: Wait until the node is ready
  ansible.builtin.shell: |
    {{ bellwether_on_node }}
    while ! status=$(on_node status --ready 2>&1); do
        if [ $SECONDS -gt {{ bellwether_wait_seconds | int }} ]; then
            echo "This node is not ready, so the run stops here. ${status%%hint:*}" >&2
            journalctl --unit bellwether --output cat --lines 10 >&2
            exit 1
        fi
        sleep 1
    done
  args: {executable: /bin/bash}
  changed_when: false
