"""The page of routes, by subject: from `bellwether docs routes`, `/openapi.json` and `route_examples.md`."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from markup import anchor, link_to_heading, prose, read_examples, sentence, table

Json = dict[str, Any]


@dataclass
class Subject:
    title: str
    names: str
    """The first segments of its paths, after `/v1`."""
    explained_in: str
    needs_examples: bool = True


SUBJECTS = [
    Subject("Keys", "key increment", "[Write](http-api.md#write) and [Read](http-api.md#read)"),
    Subject("Transactions", "txn", "[Transactions](http-api.md#transactions)"),
    Subject("Ranges", "keys usage", "[Ranges and history](http-api.md#ranges-and-history)"),
    Subject("Folders", "tree", "[Folders](http-api.md#folders)"),
    Subject("Changes", "changes watch", "[Watch](http-api.md#watch)"),
    Subject("History", "history revision revert compact", "[Earlier states](http-api.md#earlier-states)"),
    Subject("Leases", "leases", "[Leases](http-api.md#leases)"),
    Subject("Locks and elections", "locks elections", "[Locks and elections](http-api.md#locks-and-elections)"),
    Subject(
        "Monitoring",
        "status livez readyz health version metrics diagnosis",
        "[Status](http-api.md#status) and [Health and metrics](http-api.md#health-and-metrics)",
        needs_examples=False,
    ),
    Subject(
        "Administration",
        "members leader snapshot token upgrade state-hash resolve",
        "[Administration](http-api.md#administration)",
        needs_examples=False,
    ),
]
# The requests of the web console, the lab and other tools get only a row, with their permission.
FOR_TOOLS = re.compile(r"POST /v1/diagnosis|\w+ /(|ui/.*|openapi\.json|v1/(events|facts|series|top|lab/.*))")
# A row of `bellwether docs routes`: the request, and the other cells.
ROW = re.compile(r"^\| `([A-Z]+ /[^`]*)` \| (.*) \|$", re.MULTILINE)
PEER_CALL = re.compile(r"\n\| `bellwether\.peer\..*")
# These mean the same on every route, so the page explains them once.
COMMON_STATUSES = ["400", "401", "403", "413", "429", "503", "504", "507"]
# A larger maximum only keeps a number within its type.
MAX_SHOWN_BOUND = 10**12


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


def merged(schema: Json) -> Json:
    """One object with the fields of all forms, such as those of a transaction's results."""
    if "anyOf" not in schema:
        return schema
    return {"properties": {name: it for form in schema["anyOf"] for name, it in form.get("properties", {}).items()}}


def field_rows(schema: Json, *, nested: bool, prefix: str = "") -> Iterator[list[str]]:
    """The fields of an object, and with `nested` those of the objects directly in it."""
    for name, field in sorted(schema.get("properties", {}).items()):
        assert "description" in field, f"`{prefix}{name}` needs a doc comment, in {list(schema['properties'])}"
        is_certain = name in schema.get("required", []) and "null" not in field.get("type", [])
        yield [f"`{prefix}{name}`", type_of(field) + ("" if is_certain else ", optional"), prose(field["description"])]
        # Only the doctor reads the facts of a node.
        if nested and name != "facts":
            path = f"{name}[]." if "items" in field else f"{name}."
            yield from field_rows(merged(field.get("items", field)), nested=False, prefix=path)


def field_table(schema: Json, *, nested: bool) -> str:
    return table(["field", "type", "meaning"], list(field_rows(schema, nested=nested)))


def body(kind: str, content: Json, about: str = "", *, nested: bool) -> list[str]:
    schema = content.get("application/json", {}).get("schema", {})
    types = " or ".join(f"`{name}`" for name in sorted(content))
    return [f"{kind}: {types}. {sentence(prose(about))}".strip(), field_table(schema, nested=nested)]


def parameter_row(parameter: Json) -> list[str]:
    value = type_of(parameter["schema"]) + (", **required**" if parameter.get("required") else "")
    return [f"`{parameter['name']}`", parameter["in"], value, prose(parameter["description"])]


def status_table(responses: Json) -> str:
    own = sorted(responses.keys() - {"default", *COMMON_STATUSES})
    rows = [[status, responses[status]["description"]] for status in own]
    rows.append([", ".join(it for it in COMMON_STATUSES if it in responses), "See [Errors](#errors)"])
    return table(["status", "meaning"], rows)


def describe(request: str, openapi: Json, example: str) -> list[str]:
    method, path = request.split()
    operation = openapi["paths"][path][method.lower()]
    summary = operation["summary"]
    rows = [parameter_row(it) for it in operation["parameters"] if it["in"] != "path"]

    blocks = [f"### `{request}`", sentence(summary[0].upper() + summary[1:]), example]
    blocks.append(table(["parameter", "in", "value", "meaning"], rows))
    if sent := operation.get("requestBody"):
        kind = "Request body" if sent["required"] else "Optional request body"
        blocks += body(kind, sent["content"], sent.get("description", ""), nested=False)
    blocks += body("Response", operation["responses"]["200"]["content"], nested=True)
    # The other paths are health checks and the like, whose failures are no errors of the API.
    if path.startswith(("/key/", "/v1/")):
        blocks.append(status_table(operation["responses"]))
    return blocks


def errors(openapi: Json) -> list[str]:
    responses = openapi["paths"]["/key/{key}"]["put"]["responses"]
    return [
        "## Errors",
        "These statuses mean the same on every route. The [HTTP API](http-api.md#errors) lists all errors.",
        table(["status", "meaning"], [[status, responses[status]["description"]] for status in COMMON_STATUSES]),
        "The body of an error has these fields. Only routes under `/v1` send `type`, `title`, `status` and `detail`.",
        field_table(openapi["components"]["schemas"]["Problem"], nested=False),
    ]


def overview(requests: list[str], cells: dict[str, str]) -> str:
    rows = []
    for request in requests:
        purpose, _parameters, *policy = cells[request].split(" | ")
        rows.append([f"`{request}`" if FOR_TOOLS.fullmatch(request) else link_to_heading(request), purpose, *policy])
    return table(["request", "purpose", "access", "duration", "limit"], rows)


def subject_of(request: str) -> Subject | None:
    if FOR_TOOLS.fullmatch(request):
        return None
    name = request.split()[1].removeprefix("/v1").split("/")[1]
    subjects = [subject for subject in SUBJECTS if name in subject.names.split()]
    assert subjects, f"add `{request}` to SUBJECTS or FOR_TOOLS"
    return subjects[0]


def page(tables: str, openapi: Json) -> list[str]:
    head, http, grpc = tables.strip().split("\n\n## ")
    title, legend = head.split("\n\n", 1)
    cells = dict(ROW.findall(http))
    examples = read_examples("route_examples.md")
    assert examples.keys() <= cells.keys(), f"these examples belong to no route: {examples.keys() - cells.keys()}"

    headings = [*(subject.title for subject in SUBJECTS), "Errors", "Routes for tools", "gRPC"]
    blocks = [
        title,
        "Contents: " + ", ".join(f"[{heading}]({anchor(heading)})" for heading in headings) + ".",
        # That access level belongs to the peer calls, which are left out.
        legend.replace(", and *member* another node", ""),
        "The examples run in order on a new [local cluster](../tutorial.md#1-start-a-cluster).",
        "In a response, `...` stands for text that varies, and an optional field may be missing or `null`.",
        "Durations also take a unit, as in `2s`. `/openapi.json` has the fields that are nested more deeply.",
    ]
    for subject in SUBJECTS:
        # The examples build on each other, so they decide the order.
        requests = [request for request in examples | cells if subject_of(request) is subject]
        blocks += [f"## {subject.title}", f"For the rules, see {subject.explained_in}.", overview(requests, cells)]
        for request in requests:
            assert request in examples or not subject.needs_examples, f"add `{request}` to route_examples.md"
            blocks += describe(request, openapi, examples.get(request, ""))

    return [
        *blocks,
        *errors(openapi),
        "## Routes for tools",
        "These serve the web console, the command line, client generators and [fault injection](fault-injection.md).",
        overview([request for request in cells if subject_of(request) is None], cells),
        f"## {PEER_CALL.sub('', grpc)}",
    ]
