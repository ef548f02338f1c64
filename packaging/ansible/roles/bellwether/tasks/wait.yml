- name: Wait until the node is ready
  ansible.builtin.shell: |
    while ! status=$(bellwether status --ready 2>&1); do
        if [ $SECONDS -gt {{ bellwether_wait_seconds | int }} ]; then
            echo "This node is not ready, so the run stops here. ${status%%hint:*}" >&2
            journalctl --unit bellwether --output cat --lines 10 >&2
            exit 1
        fi
        sleep 1
    done
  args: {executable: /bin/bash}
  environment: "{{ bellwether_client | combine({'BELLWETHER_ENDPOINT': bellwether_urls[inventory_hostname]}) }}"
  changed_when: false
