// Users and roles, through etcd's calls.

import { actionButton, fromBase64, group, perform, toBase64 } from "../shared/action.js";
import { anyMember } from "../shared/cluster.js";
import { el } from "../shared/dom.js";
import { call, why } from "../shared/http.js";
import { hasRootRole, endOfPrefix } from "../shared/rights.js";

const RIGHTS = [
  ["READ", "read"],
  ["WRITE", "write"],
  ["READWRITE", "read and write"],
];

export function makeUsers() {
  const state = el("p", { role: "status" });
  const users = el("ul", { class: "rows" });
  const roles = el("ul", { class: "rows" });
  const lists = el("div", { class: "columns even", hidden: true });

  const read = async (path, body = {}) => {
    const reply = await call(anyMember(), path, body);
    if (!reply.ok) throw new Error(why(reply));
    return reply.json;
  };

  const load = async () => {
    if (!hasRootRole()) {
      lists.hidden = true;
      state.textContent = "Only users with the role root can see the users and roles.";
      return;
    }
    try {
      const { enabled } = await read("/v3/auth/status");
      const names = (await read("/v3/auth/user/list")).users ?? [];
      const roleNames = (await read("/v3/auth/role/list")).roles ?? [];
      const details = await Promise.all(names.map((name) => read("/v3/auth/user/get", { name })));
      const rights = await Promise.all(roleNames.map((role) => read("/v3/auth/role/get", { role })));
      users.replaceChildren(
        ...names.map((name, index) => makeUser(name, details[index].roles ?? [], roleNames, change)),
      );
      roles.replaceChildren(...roleNames.map((name, index) => makeRole(name, rights[index].perm ?? [], change)));
      state.textContent = enabled
        ? "Authentication is on."
        : "Authentication is off: every client has all permissions. Turn it on with: bellwether auth enable";
      lists.hidden = false;
    } catch (error) {
      state.textContent = `Cannot list the users: ${error.message}`;
    }
  };

  /** Sends a change, and then reads everything again. */
  const change = (question, path, json, outcome) =>
    perform(
      question,
      (answers) => ({ path, json: json(answers) }),
      (_, answers) => outcome(answers),
      load,
    );

  const addUser = () =>
    change(
      {
        title: "Add a user",
        text: "A new user has no permissions until you grant it a role.",
        button: "Add",
        fields: [
          { name: "name", label: "Name" },
          { name: "password", label: "Password", type: "password", autocomplete: "new-password" },
        ],
      },
      "/v3/auth/user/add",
      (answers) => answers,
      ({ name }) => `User ${name} added.`,
    );
  const addRole = () =>
    change(
      {
        title: "Add a role",
        text: "A new role has no permissions until you grant them.",
        button: "Add",
        fields: [{ name: "name", label: "Name" }],
      },
      "/v3/auth/role/add",
      (answers) => answers,
      ({ name }) => `Role ${name} added.`,
    );

  lists.append(
    el("div", {}, el("h3", {}, "Users"), users, actionButton("Add a user…", addUser)),
    el("div", {}, el("h3", {}, "Roles"), roles, actionButton("Add a role…", addRole)),
  );
  const element = group(
    "Users and roles",
    "A role has permissions to read or write keys. A user has the permissions of its roles.",
    state,
    lists,
  );
  element.classList.add("for-root");
  return { element, load };
}

function makeUser(name, roles, known, change) {
  const password = () =>
    change(
      {
        title: `Change the password of ${name}`,
        text: "All earlier logins of this user expire.",
        button: "Change",
        fields: [{ name: "password", label: "Password", type: "password", autocomplete: "new-password" }],
      },
      "/v3/auth/user/changepw",
      (answers) => ({ name, ...answers }),
      () => `The password of user ${name} was changed.`,
    );
  const free = known.filter((role) => !roles.includes(role));
  const grant = () =>
    change(
      {
        title: `Grant a role to ${name}`,
        text: "The user gets all permissions of the role.",
        button: "Grant",
        fields: [{ name: "role", label: "Role", options: free.map((role) => [role, role]) }],
      },
      "/v3/auth/user/grant",
      ({ role }) => ({ user: name, role }),
      ({ role }) => `Role ${role} granted to user ${name}.`,
    );
  const revoke = (role) =>
    change(
      {
        title: `Revoke the role ${role} from ${name}?`,
        text: "The user loses the permissions at once.",
        button: "Revoke",
        danger: true,
      },
      "/v3/auth/user/revoke",
      () => ({ name, role }),
      () => `Role ${role} revoked from user ${name}.`,
    );
  const remove = () =>
    change(
      {
        title: `Delete the user ${name}?`,
        text: "This user can no longer log in.",
        button: "Delete",
        danger: true,
      },
      "/v3/auth/user/delete",
      () => ({ name }),
      () => `User ${name} deleted.`,
    );
  return el(
    "li",
    {},
    el("b", {}, name),
    roles.map((role) =>
      el(
        "span",
        { class: "tag" },
        role,
        el(
          "button",
          { type: "button", "aria-label": `Revoke the role ${role} from ${name}`, onclick: () => revoke(role) },
          "×",
        ),
      ),
    ),
    free.length > 0 && actionButton("Grant a role…", grant),
    actionButton("Password…", password),
    actionButton("Delete…", remove, "danger"),
  );
}

function makeRole(name, rights, change) {
  const grant = () =>
    change(
      {
        title: `Grant a permission to ${name}`,
        text: "The role keeps its other permissions.",
        button: "Grant",
        fields: [
          { name: "permType", label: "Permission", options: RIGHTS },
          { name: "key", label: "Key", hint: "Such as config/color, or config/ for all keys with this prefix" },
          { name: "isPrefix", label: "All keys with this prefix", type: "checkbox", value: true },
        ],
      },
      "/v3/auth/role/grant",
      ({ permType, key, isPrefix }) => ({
        name,
        perm: { permType, key: toBase64(key), ...(isPrefix && { range_end: btoa(endOfPrefix(key) || "\0") }) },
      }),
      ({ key }) => `Permission for ${key} granted to role ${name}.`,
    );
  const revoke = ({ key, range_end }) =>
    change(
      {
        title: `Revoke this permission from ${name}?`,
        text: "It takes effect at once.",
        button: "Revoke",
        danger: true,
      },
      "/v3/auth/role/revoke",
      () => ({ role: name, key, range_end }),
      () => `Permission revoked from role ${name}.`,
    );
  const remove = () =>
    change(
      { title: `Delete the role ${name}?`, text: "All users lose it.", button: "Delete", danger: true },
      "/v3/auth/role/delete",
      () => ({ role: name }),
      () => `Role ${name} deleted.`,
    );
  return el(
    "li",
    {},
    el("b", {}, name),
    name === "root" && " has all permissions",
    rights.map((right) => {
      const [, verb] = RIGHTS.find(([type]) => type === (right.permType ?? "READ"));
      const words = `${verb} ${fromBase64(right.key)}${right.range_end ? "…" : ""}`;
      return el(
        "span",
        { class: "tag" },
        words,
        el("button", { type: "button", "aria-label": `Revoke: ${words}`, onclick: () => revoke(right) }, "×"),
      );
    }),
    name !== "root" && actionButton("Grant a permission…", grant),
    name !== "root" && actionButton("Delete…", remove, "danger"),
  );
}
