"""Installs a file whose content is secret.

Ansible's `copy` first writes the plain text to a temporary file on the control machine, where a killed run leaves it.
This module runs on the hosts, whose Python may be as old as 3.6.
"""

import base64
import os
import tempfile
from pathlib import Path

from ansible.module_utils.basic import AnsibleModule


def main() -> None:
    module = AnsibleModule(
        argument_spec={"path": {"type": "path", "required": True}, "base64": {"required": True, "no_log": True}},
        add_file_common_args=True,
        supports_check_mode=True,
    )
    path = Path(module.params["path"])
    content = base64.b64decode(module.params["base64"])
    attributes = module.load_file_common_arguments(module.params)

    if path.exists() and path.read_bytes() == content:
        module.exit_json(changed=module.set_fs_attributes_if_different(attributes, False))
    if not module.check_mode:
        # A node reloads its files at any moment, so the new one must be complete and readable when it appears.
        with tempfile.NamedTemporaryFile(dir=path.parent, delete=False) as new:
            new.write(content)
            new.flush()
            os.fsync(new.fileno())
        module.set_fs_attributes_if_different({**attributes, "path": new.name}, True)
        os.replace(new.name, path)
    module.exit_json(changed=True)


if __name__ == "__main__":
    main()
