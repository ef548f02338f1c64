"""Creates what the directory of secrets lacks, under the names of the guides, and renews certificates.

Any file there may be encrypted with ansible-vault. Its plain text exists only in memory, and reaches OpenSSL through
pipes, so even a run that is killed leaves none behind. Changes are written at the end, unless it is a dry run.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import os
import re
import secrets
import shlex
import ssl
import subprocess
import threading
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from ansible.errors import AnsibleError
from ansible.parsing.vault import VaultLib, is_encrypted
from ansible.plugins.action import ActionBase

DAY_SECONDS = 24 * 3600
# A monthly run then has two chances.
RENEW_SECONDS = 60 * DAY_SECONDS
URGENT_SECONDS = 14 * DAY_SECONDS
GITIGNORE_HEADER = "# Written by Ansible: git takes only the files that are encrypted or public.\n"


class Refusal(Exception):
    """Its message tells the operator what to do."""


def is_secret(name: str) -> bool:
    return name == "secret" or name.endswith((".key", ".password"))


class Directory:
    """The files in plain text, including the changes that have not been saved."""

    def __init__(self, path: Path, vault: VaultLib) -> None:
        self.path = path
        self.vault = vault
        # As they will be on disk, which is encrypted where necessary.
        self.changes: dict[str, bytes] = {}

    def names(self) -> list[str]:
        saved = (file.name for file in self.path.glob("*") if file.is_file() and os.access(file, os.R_OK))
        return sorted({*saved, *self.changes})

    def has(self, name: str) -> bool:
        """Needs neither a vault password nor the permission to read the file."""
        file = self.path / name
        return name in self.changes or (file.exists() and file.stat().st_size > 0)

    def stored(self, name: str) -> bytes:
        file = self.path / name
        return self.changes.get(name) or (file.read_bytes() if file.exists() else b"")

    def encrypted_names(self) -> list[str]:
        """The encrypted secrets and certificates. Other files may belong to somebody with another vault password."""
        ours = (name for name in self.names() if is_secret(name) or name.endswith(".crt"))
        return [name for name in ours if is_encrypted(self.stored(name))]

    def is_writable(self) -> bool:
        return not self.path.exists() or os.access(self.path, os.W_OK)

    def decrypt(self, name: str) -> tuple[bytes, object]:
        """Returns the plain text, and the vault password that fits."""
        try:
            text, _, password = self.vault.decrypt_and_get_vault_id(self.stored(name))
        except AnsibleError:
            raise Refusal(
                f"{self.path / name} is encrypted, and the vault password is missing or wrong. "
                "Give it with --ask-vault-pass or --vault-password-file."
            ) from None
        return bytes(text), password

    def read(self, name: str) -> bytes:
        """A missing file is empty."""
        stored = self.stored(name)
        return self.decrypt(name)[0] if is_encrypted(stored) else stored

    def write(self, name: str, text: bytes) -> None:
        """An encrypted file keeps its vault password and ID. A new secret gets those of the other secrets."""
        model = None
        if is_encrypted(self.stored(name)):
            model = name
        elif is_secret(name) and (encrypted := self.encrypted_names()):
            # Everybody who runs the playbook can read the cluster secret, whereas ca.key may have its own password.
            model = "secret" if "secret" in encrypted else encrypted[0]

        if model:
            # The header is $ANSIBLE_VAULT;VERSION;CIPHER, and may end with ;ID.
            header = self.stored(model).splitlines()[0].decode().split(";")
            text = self.vault.encrypt(text, self.decrypt(model)[1], header[3] if len(header) > 3 else None)
        self.changes[name] = text

    def save(self) -> None:
        self.path.mkdir(mode=0o700, parents=True, exist_ok=True)
        # .gitignore comes first, so that an interruption leaves no secret for git to take.
        for name in sorted(self.changes, key=lambda name: name != ".gitignore"):
            new = self.path / f"{name}.new"
            new.unlink(missing_ok=True)
            new.touch(mode=0o600)
            new.write_bytes(self.changes[name])
            new.replace(self.path / name)


def openssl(*arguments: str | bytes) -> bytes:
    """An argument of type bytes is the content of a file, which OpenSSL reads from a pipe."""

    def feed(pipe: int, content: bytes) -> None:
        with contextlib.suppress(BrokenPipeError), open(pipe, "wb") as file:
            file.write(content)

    command, pipes = ["openssl"], []
    for argument in arguments:
        if isinstance(argument, bytes):
            reader, writer = os.pipe()
            # A bundle of CAs can be larger than a pipe's buffer.
            threading.Thread(target=feed, args=(writer, argument), daemon=True).start()
            pipes.append(reader)
            command.append(f"/dev/fd/{reader}")
        else:
            command.append(argument)
    try:
        done = subprocess.run(command, pass_fds=pipes, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    finally:
        for pipe in pipes:
            os.close(pipe)
    if done.returncode != 0:
        raise Refusal(f"`openssl {command[1]}` failed: {done.stderr.decode(errors='replace').strip()}")
    return done.stdout


class Certificate(NamedTuple):
    # As OpenSSL's configuration spells them, such as DNS:node-1 or IP:192.0.2.1.
    names: list[str]
    issuer: str
    # In seconds since 1970.
    issued: float
    expires: float

    @classmethod
    def parse(cls, pem: bytes) -> Certificate:
        try:
            text = openssl("x509", "-in", pem, "-noout", "-text").decode(errors="replace")
        except Refusal:
            return NO_CERTIFICATE
        listed = "".join(re.findall(r"Subject Alternative Name:.*\n *(.*)", text)).replace("IP Address:", "IP:")
        names = [name for name in listed.split(", ") if name.startswith(("DNS:", "IP:", "URI:", "email:"))]
        [(issuer, issued, expires)] = re.findall(r"Issuer:(.*)\s+Validity\s+Not Before: (.*)\s+Not After : (.*)", text)
        return cls(names, issuer, ssl.cert_time_to_seconds(issued), ssl.cert_time_to_seconds(expires))

    def lasts(self, seconds: int) -> bool:
        return self.expires > time.time() + seconds


# Stands for a missing or corrupt file.
NO_CERTIFICATE = Certificate(names=[], issuer="", issued=0, expires=0)


class Node(NamedTuple):
    name: str
    # Its addresses and bellwether_certificate_names, which even a certificate from another CA must cover.
    required: list[str]
    # The certificate on the host.
    installed: bytes = b""


def alt_name(name: str) -> str:
    if not re.fullmatch(r"(?!DNS:|IP:)[\w.:*-]+", name, re.ASCII):
        raise Refusal(f"`{name}` cannot be in a certificate. Write a DNS name or an IP address, without a prefix.")
    return f"IP:{name}" if re.fullmatch(r"[\d.]+|.*:.*", name) else f"DNS:{name}"


def verify(directory: Directory, pem: bytes, *flags: str) -> None:
    openssl("verify", "-CAfile", directory.read("ca.crt"), "-partial_chain", "-untrusted", pem, *flags, pem)


def find_fault(directory: Directory, node: str, names: Iterable[str]) -> str | None:
    """Says why the node's certificate is not good for these names. All nodes would load a wrong one at once."""
    pem = directory.read(f"{node}.crt")
    key = directory.read(f"{node}.key")
    listed = Certificate.parse(pem).names
    try:
        verify(directory, pem)
        public_key = openssl("pkey", "-in", key, "-passin", "pass:", "-pubout")
    except Refusal as refusal:
        return str(refusal)
    if openssl("x509", "-in", pem, "-noout", "-pubkey") != public_key:
        return f"{node}.key is not its key."

    # A name that is not listed may still match a wildcard, or be another spelling of an address.
    for name in (name for name in names if name not in listed):
        kind, _, value = name.partition(":")
        flag = {"DNS": "-verify_hostname", "IP": "-verify_ip"}.get(kind)
        # Unlike the clients, OpenSSL falls back to the common name if no name of this kind is listed.
        if flag and any(other.startswith(kind) for other in listed):
            with contextlib.suppress(Refusal):
                verify(directory, pem, flag, value)
                continue
        return f"It has no subjectAltName {name}."
    return None


def read_extensions(directory: Directory, node: str) -> str:
    """A comment may have any encoding, and Latin-1 keeps its bytes."""
    return directory.read(f"{node}.ext").decode("latin-1")


def names_in_extensions(directory: Directory, node: str) -> list[str]:
    lines = re.findall(r"(?m)^subjectAltName *=(.*)", read_extensions(directory, node))
    names = [name for name in re.sub(r"\s", "", ",".join(lines)).split(",") if name]
    for name in names:
        if not re.match(r"(DNS|IP|URI|email|RID|dirName|otherName)[.\d]*:|critical$|@", name):
            raise Refusal(f"In {directory.path / node}.ext, each name must begin with DNS: or IP:, unlike `{name}`.")
    return names


def issue(directory: Directory, node: str, names: list[str]) -> None:
    """Keeps the node's key, and the other lines of NODE.ext. The guides' script issue-cert reads that file, too."""
    names = sorted(set(names), key=lambda name: (name != "critical", name))
    others = re.sub(r"(?m)^subjectAltName.*\n?", "", read_extensions(directory, node)).splitlines()
    extensions = "\n".join([*others, f"subjectAltName = {', '.join(names)}", ""]).encode("latin-1")
    if not directory.read(f"{node}.key"):
        directory.write(f"{node}.key", openssl("genrsa", "2048"))

    request = openssl("req", "-new", "-key", directory.read(f"{node}.key"), "-subj", f"/CN={node[:64]}")
    ca: list[str | bytes] = ["-CA", directory.read("ca.crt"), "-CAkey", directory.read("ca.key")]
    serial = str(secrets.randbits(128))
    pem = openssl("x509", "-req", "-in", request, "-extfile", extensions, "-days", "365", "-set_serial", serial, *ca)
    directory.write(f"{node}.ext", extensions)
    directory.write(f"{node}.crt", pem)


def installed_certificate(directory: Directory, node: Node) -> Certificate:
    """Only a certificate from our CA counts. Otherwise a host could choose the names that the CA signs for it."""
    try:
        verify(directory, node.installed, "-no_check_time")
    except Refusal:
        return NO_CERTIFICATE
    return Certificate.parse(node.installed)


def prepare_certificate(directory: Directory, node: Node) -> None:
    """A certificate never loses a name, because clients may use it.

    Only the host knows the names that a colleague has added, so those of its certificate count as well.
    """
    file = f"{node.name}.crt"
    local = Certificate.parse(directory.read(file))
    installed = installed_certificate(directory, node)
    extra = names_in_extensions(directory, node.name)

    if directory.has("ca.key"):
        wanted = [alt_name(node.name), *node.required, *installed.names]
        checked = wanted + [name for name in extra if name.startswith(("DNS:", "IP:"))]
        if not local.lasts(RENEW_SECONDS) or find_fault(directory, node.name, checked):
            issue(directory, node.name, wanted + extra + local.names)

    if fault := find_fault(directory, node.name, node.required):
        raise Refusal(
            f"{directory.path / file} is not a valid certificate from ca.crt for the node's names, which include its "
            f"current address while it runs ({', '.join(dict.fromkeys(node.required))}): {fault}"
        )
    # The operator's own CA may drop a name on purpose, but only in a newer certificate.
    is_older = not directory.has("ca.key") and local.issuer == installed.issuer and local.issued <= installed.issued
    if is_older and (fault := find_fault(directory, node.name, installed.names)):
        raise Refusal(f"{directory.path / file} is older than the node's certificate. {fault} Get the current files.")


def prepare_cluster_secrets(directory: Directory, is_new: bool) -> None:
    for name in ["secret", "ca.crt", "root.password", "backup.password"]:
        if not directory.read(name) and not is_new:
            raise Refusal(
                f"{directory.path / name} is missing, but the hosts are set up already. "
                "Copy the directory from the machine that set them up. A new file would not fit the cluster."
            )

    if not directory.read("secret"):
        directory.write("secret", base64.b64encode(secrets.token_bytes(32)) + b"\n")
    for name in ["root.password", "backup.password"]:
        if not directory.read(name):
            directory.write(name, f"{secrets.token_hex(16)}\n".encode())
    if not directory.read("ca.crt"):
        if not directory.read("ca.key"):
            directory.write("ca.key", openssl("genrsa", "3072"))
        subject = ["-subj", "/CN=Bellwether CA", "-addext", "keyUsage=keyCertSign,cRLSign"]
        directory.write("ca.crt", openssl("req", "-x509", "-key", directory.read("ca.key"), "-days", "3650", *subject))


def has_plain_secret(directory: Directory, name: str) -> bool:
    """Some tools put a certificate and its key into one file."""
    stored = directory.stored(name)
    return bool(stored) and not is_encrypted(stored) and (is_secret(name) or b"PRIVATE KEY" in stored)


def refuse_shared_plain_secrets(directory: Directory) -> None:
    """Once git tracks a file, no .gitignore keeps its next content out of a commit."""
    gitignore = directory.stored(".gitignore").decode(errors="replace")
    shared = re.findall(r"(?m)^!(.+)", gitignore) if gitignore.startswith(GITIGNORE_HEADER) else []
    plain = [name for name in shared if has_plain_secret(directory, name)]
    to_stop = f"run `git rm -r --cached {shlex.quote(str(directory.path))}`, and delete the .gitignore there."
    if any(name in directory.changes for name in plain):
        raise Refusal(f"git tracks the former secrets, and would commit the new ones in plain text. First {to_stop}")
    if plain:
        files = shlex.join(str(directory.path / name) for name in plain)
        raise Refusal(f"git may commit a plain secret. Run `ansible-vault encrypt {files}`. To stop sharing, {to_stop}")


def prepare_gitignore(directory: Directory) -> None:
    """Ignores everything, until secrets are encrypted. Then git may take those, and what a colleague needs with them."""
    wanted = "*\n"
    if encrypted := directory.encrypted_names():
        public = (name for name in directory.names() if name.endswith((".crt", ".ext")))
        shared = {*encrypted, *(name for name in public if not has_plain_secret(directory, name))}
        exceptions = [".gitignore", "bootstrapped", *sorted(shared)]
        wanted = GITIGNORE_HEADER + wanted + "".join(f"!{name}\n" for name in exceptions)

    current = directory.stored(".gitignore").decode(errors="replace")
    is_ours = current in ("", "*\n") or current.startswith(GITIGNORE_HEADER)
    if is_ours and current != wanted and directory.is_writable():
        directory.write(".gitignore", wanted.encode())


def prepare(directory: Directory, is_new: bool, nodes: list[Node]) -> None:
    prepare_cluster_secrets(directory, is_new)
    for node in nodes:
        prepare_certificate(directory, node)
    refuse_shared_plain_secrets(directory)
    prepare_gitignore(directory)


def describe_node(name: str, names: list[str], host: dict[str, Any]) -> Node:
    """`host` is the output of files/inspect."""
    # Until its restart, a node is reached at its former address.
    former = urlsplit(host["url"]).hostname
    required = [alt_name(str(name).strip()) for name in [*names, former] if name]
    return Node(name, required, base64.b64decode(host["certificate"]))


class ActionModule(ActionBase):  # type: ignore[misc]
    _requires_connection = False

    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> dict[str, object]:
        arguments = self._task.args
        # Ansible has no public way for a plugin to encrypt with the passwords of the run.
        directory = Directory(Path(arguments["directory"]), self._loader._vault)
        try:
            nodes = [describe_node(name, names, arguments["hosts"][name]) for name, names in arguments["names"].items()]
            prepare(directory, arguments["is_new"], nodes)
            if not self._task.check_mode:
                directory.save()
        except (Refusal, OSError) as error:
            return {"failed": True, "msg": f"{error} No host was changed."}

        certificates = {node.name: Certificate.parse(directory.read(f"{node.name}.crt")) for node in nodes}
        return {
            "changed": bool(directory.changes),
            "written": list(directory.changes),
            "expiring": [name for name, certificate in certificates.items() if not certificate.lasts(URGENT_SECONDS)],
            "secret_sum": hashlib.sha256(directory.read("secret")).hexdigest(),
            "is_encrypted": bool(directory.encrypted_names()),
            "is_writable": directory.is_writable(),
        }
