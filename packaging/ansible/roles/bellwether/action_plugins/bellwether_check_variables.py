"""Checks a host's variables against meta/argument_specs.yml.

Ansible's own validation overlooks a misspelt name, and fails on a value that only other hosts need and can evaluate.

Operators also have variables of their own that begin with `bellwether_`, so an unknown name alone is no error.
`bellwether_setings` is refused, because it resembles a variable that was left at its default. `bellwether_version` only
causes a warning, and not even that if `bellwether_package` is built from it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from difflib import SequenceMatcher
from pathlib import Path
from typing import Any

import yaml
from ansible.errors import AnsibleUndefinedVariable
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.plugins.action import ActionBase

ROLE = Path(__file__).parent.parent
NAME = re.compile(r"\bbellwether_\w+")
# Two letters cover a swap, and still tell `bellwether_package_url` from `bellwether_package`.
MAX_TYPOS = 2


def read_options() -> dict[str, dict[str, Any]]:
    specs = yaml.safe_load((ROLE / "meta/argument_specs.yml").read_text())
    return dict(specs["argument_specs"]["main"]["options"])


def mentioned_names(value: object) -> Iterator[str]:
    """Finds the names in a value that has not been templated."""
    if isinstance(value, str):
        yield from NAME.findall(value) if "{" in value else []
    elif isinstance(value, (dict, list)):
        for part in value.values() if isinstance(value, dict) else value:
            yield from mentioned_names(part)


def unused_names(variables: Mapping[str, object]) -> list[str]:
    """The variables that neither the role nor another variable uses."""
    used = {name for file in ROLE.glob("*/*.yml") for name in NAME.findall(file.read_text())}
    for name, value in variables.items():
        # These two hold all other variables again.
        if name not in ("hostvars", "vars"):
            used.update(mentioned_names(value))
    return sorted(name for name in variables if NAME.fullmatch(name) and name not in used)


def count_typos(name: str, intended: str) -> int:
    edits = SequenceMatcher(None, name.lower(), intended).get_opcodes()
    return sum(max(end - start, to - since) for kind, start, end, since, to in edits if kind != "equal")


def intended_name(name: str, variables: Mapping[str, object]) -> str | None:
    """The variable of which `name` is a misspelling, if any."""
    for intended, option in read_options().items():
        if count_typos(name, intended) <= MAX_TYPOS and variables.get(intended) == option.get("default"):
            return intended
    return None


class ActionModule(ActionBase):  # type: ignore[misc]
    _requires_connection = False

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, object]:
        variables = task_vars or {}
        errors = []
        for name in unused_names(variables):
            if intended := intended_name(name, variables):
                errors.append(f"{name} looks like a misspelling of {intended}. If the variable is your own, rename it")
            else:
                self._display.warning(f"The playbook for Bellwether has no variable {name}, and ignores it.")

        for name, option in read_options().items():
            try:
                value = self._templar.template(variables.get(name))
            except AnsibleUndefinedVariable:
                # If this host needs the value, the task that uses it fails.
                continue
            given = {} if value is None else {name: value}
            errors += ArgumentSpecValidator({name: option}).validate(given).error_messages

        return {"failed": True, "msg": f"{'. '.join(errors)}. Nothing was changed."} if errors else {"changed": False}
