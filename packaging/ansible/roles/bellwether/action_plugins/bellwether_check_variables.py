"""Checks a host's variables against meta/argument_specs.yml.

Ansible's own validation overlooks a misspelt name, and fails on a value that only other hosts need and can evaluate.

Operators also have variables of their own that begin with `bellwether_`, so an unknown name alone is no error.
`bellwether_setings` is refused, because it resembles a variable that was left at its default. `bellwether_version` only
causes a warning, and not even that if `bellwether_package` is built from it.
"""

from __future__ import annotations

import contextlib
import itertools
import re
from collections.abc import Iterator, Mapping
from difflib import SequenceMatcher
from pathlib import Path
from typing import Any

import yaml
from ansible import context
from ansible.errors import AnsibleError
from ansible.module_utils.common.arg_spec import ArgumentSpecValidator
from ansible.parsing.dataloader import DataLoader
from ansible.plugins.action import ActionBase

ROLE = Path(__file__).parent.parent
NAME = re.compile(r"\bbellwether_\w+")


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
    used = {*read_options(), *yaml.safe_load((ROLE / "vars/main.yml").read_text())}
    for name, value in variables.items():
        # These two hold all other variables again.
        if name not in ("hostvars", "vars"):
            used.update(mentioned_names(value))
    return sorted(name for name in variables if NAME.fullmatch(name) and name not in used)


def is_one_typo_away(name: str, intended: str) -> bool:
    """One wrong, missing or extra letter, or a swap. With two, `bellwether_backup_key` would be a misspelling."""
    edits = SequenceMatcher(None, name, intended).get_opcodes()
    letters = sum(max(end - start, to - since) for kind, start, end, since, to in edits if kind != "equal")
    return letters <= (2 if sorted(name) == sorted(intended) else 1)


def is_unset(name: str, variables: Mapping[str, object]) -> bool:
    return bool(variables.get(name) == read_options()[name].get("default"))


def intended_name(name: str, variables: Mapping[str, object]) -> str | None:
    """The variable of which `name` is a misspelling, if any."""
    for intended in read_options():
        if is_one_typo_away(name.lower(), intended) and is_unset(intended, variables):
            return intended
    return None


def unread_files(variables: Mapping[str, Any]) -> Iterator[Path]:
    """This host's group_vars and host_vars beside the importing playbook. Ansible hides them from an imported one."""
    sources = [Path(source) for source in variables["ansible_inventory_sources"]]
    read = [Path(variables["playbook_dir"]), *(source if source.is_dir() else source.parent for source in sources)]
    playbooks = [Path(argument) for argument in context.CLIARGS["args"] if Path(argument).is_file()]
    owners = {"group_vars": ["all", *variables["group_names"]], "host_vars": [variables["inventory_hostname"]]}

    for playbook, kind in itertools.product(playbooks, owners):
        directory = (playbook.parent / kind).resolve()
        if directory not in [(other / kind).resolve() for other in read]:
            for owner, suffix in itertools.product(owners[kind], ["", ".yml", ".yaml", ".json"]):
                path = directory / f"{owner}{suffix}"
                yield from (file for file in [path, *path.rglob("*")] if file.is_file())


def unread_settings(variables: Mapping[str, Any], loader: DataLoader) -> Iterator[tuple[str, Path]]:
    """The variables in those files without which the run would put a default back."""
    for file in unread_files(variables):
        with contextlib.suppress(AnsibleError):
            content = loader.load_from_file(str(file))
            for name, value in content.items() if isinstance(content, dict) else []:
                if name in read_options() and is_unset(name, variables) and value != variables.get(name):
                    yield name, file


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

        for name, file in unread_settings(variables, self._loader):
            errors.append(f"An imported playbook cannot see {name} in {file}. Set it beside the inventory")

        # Each node needs the addresses of the others, which it reads from the inventory.
        inventory = variables["hostvars"][variables["inventory_hostname"]]
        if "bellwether_address" in variables and "bellwether_address" not in inventory:
            errors.append("bellwether_address has no effect as a variable of a play. Set it in the inventory")

        for name, option in read_options().items():
            try:
                value = self._templar.template(variables.get(name))
            except AnsibleError:
                # If this host needs the value, the task that uses it fails.
                continue
            given = {} if value is None else {name: value}
            errors += ArgumentSpecValidator({name: option}).validate(given).error_messages

        return {"failed": True, "msg": f"{'. '.join(errors)}. Nothing was changed."} if errors else {"changed": False}
