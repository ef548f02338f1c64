"""The page of routes: the tables of `bellwether docs routes`, and a section for each request from `/openapi.json`."""

import re
from collections.abc import Iterator
from typing import Any

from markup import link_to_heading, prose, sentence, table

Json = dict[str, Any]

REQUEST = re.compile(r"(?<=^\| )`([A-Z]+ /[^`]*)`", re.MULTILINE)
# A larger maximum only keeps a number within its type.
MAX_SHOWN_BOUND = 10**12
# The sections of http-api.md, by the first name in a path.
SECTIONS = {
    "Ranges and history": ["keys", "changes", "history", "usage", "compact"],
    "Earlier states": ["revision", "revert"],
    "Transactions": ["txn"],
    "Watch": ["watch"],
    "Leases": ["leases"],
    "Locks and elections": ["locks", "elections"],
    "Status": ["status"],
    "Diagnosis": ["diagnosis", "facts"],
}
# Fields that mean the same in every response.
COMMON_FIELDS = {
    "acked": "The nodes that have the write on disk.",
    "createRevision": "The revision at which the key was created.",
    "encoding": "`text` or `base64` if the value is not JSON.",
    "keyEncoding": "`base64` if the key is not UTF-8.",
    "lease": "The id of the lease, in hexadecimal.",
    "ttl": "The time to live, in seconds.",
}


def type_of(schema: Json) -> str:
    if "const" in schema:
        return f"`{schema['const']}`"
    if "enum" in schema:
        return ", ".join(f"`{value}`" for value in schema["enum"] if value is not None)
    if forms := schema.get("anyOf") or schema.get("oneOf"):
        return " or ".join(dict.fromkeys(type_of(form) for form in forms))

    kind = schema.get("type", "any JSON")
    name = kind if isinstance(kind, str) else " or ".join(it for it in kind if it != "null")
    least = schema.get("minimum", 0)
    if schema.get("maximum", MAX_SHOWN_BOUND) < MAX_SHOWN_BOUND:
        return f"{least:,} to {schema['maximum']:,}"
    return f"{name} from {least:,}" if least > 0 else name


def field_rows(schema: Json, prefix: str = "") -> Iterator[list[str]]:
    """The fields of an object, and those of the objects directly in it."""
    for name, field in sorted(schema.get("properties", {}).items()):
        is_certain = name in schema.get("required", []) and "null" not in field.get("type", [])
        meaning = field.get("description") or COMMON_FIELDS.get(name, "")
        yield [f"`{prefix}{name}`", type_of(field) + ("" if is_certain else ", optional"), prose(meaning)]
        if not prefix:
            yield from field_rows(field["items"], f"{name}[].") if "items" in field else field_rows(field, f"{name}.")


def body(kind: str, content: Json, about: str = "") -> list[str]:
    rows = list(field_rows(content.get("application/json", {}).get("schema", {})))
    types = " or ".join(f"`{name}`" for name in sorted(content))
    return [f"{kind}: {types}. {sentence(prose(about))}".strip(), table(["field", "type", "meaning"], rows)]


def describe(request: str, openapi: Json) -> list[str]:
    method, path = request.split()
    operation = openapi["paths"][path][method.lower()]
    summary = operation["summary"]
    parameters = [it for it in operation["parameters"] if it["in"] != "path"]
    rows = [[f"`{it['name']}`", it["in"], type_of(it["schema"]), prose(it["description"])] for it in parameters]

    blocks = [f"### `{request}`", sentence(summary[0].upper() + summary[1:])]
    for section, names in SECTIONS.items():
        if path.removeprefix("/v1").split("/")[1] in names:
            blocks[-1] += f" See [{section}](http-api.md#{section.lower().replace(' ', '-')})."
    blocks.append(table(["parameter", "in", "value", "meaning"], rows))
    if sent := operation.get("requestBody"):
        blocks += body("Request body", sent["content"], sent.get("description", ""))
    return blocks + body("Response", operation["responses"]["200"]["content"])


def page(tables: str, openapi: Json) -> list[str]:
    title, overview = tables.strip().split("\n\n", 1)
    blocks = [
        title,
        "The [HTTP API](http-api.md) explains these requests with examples, and lists their errors and limits.",
        REQUEST.sub(lambda found: link_to_heading(found[1]), overview),
        "## Parameters and responses",
        "Times also take a unit, as in `2s`. An optional field may be missing or `null`.",
        "`/openapi.json` has the fields that are nested more deeply.",
    ]
    for request in REQUEST.findall(overview):
        blocks += describe(request, openapi)
    return blocks
