// Users and roles, through etcd's calls.

import { actionButton, group, perform } from "../shared/action.js";
import { el, reconcile, setText, visible } from "../shared/dom.js";
import { askEtcd } from "../shared/etcd.js";
import { keepCurrent } from "../shared/live.js";
import { hasRootRole } from "../shared/rights.js";
import { describePermission, PERMISSION_FIELDS, permissionOf, withExisting } from "./permissions.js";

export function makeUsers() {
  const state = el("p", { role: "status" });
  const users = el("ul", { class: "rows" });
  const roles = el("ul", { class: "rows" });
  const lists = el("div", { class: "columns even", hidden: true });
  const explanation = "A role has permissions to read or write keys. A user has the permissions of its roles.";
  const element = group("Users and roles", explanation, state, lists);
  /** The version of the users and roles that is shown, or null. Each of them takes a request, so a poll compares it. */
  let shown = null;

  const refresh = async () => {
    const { enabled, authRevision, header } = await askEtcd("/v3/auth/status");
    const version = `${header.cluster_id} ${authRevision} ${enabled}`;
    if (version === shown) return;

    const [allUsers, allRoles] = await Promise.all([readAll("user", "name"), readAll("role", "role")]);
    const known = allRoles.map(({ name }) => name);
    reconcile(users, allUsers, (one) => JSON.stringify([one, known, enabled]), (one) => makeUser(one, known, enabled, change));
    reconcile(roles, allRoles, (one) => JSON.stringify(one), (one) => makeRole(one, change));
    const off = "Authentication is off: every client has all permissions. Turn it on with: bellwether auth enable";
    setText(state, enabled ? "Authentication is on." : off);
    lists.hidden = false;
    shown = version;
  };
  const explain = (text) => {
    setText(state, text);
    lists.hidden = true;
    shown = null;
  };
  const load = keepCurrent(element, { refresh, explain, isAllowed: hasRootRole });

  /** Sends a change, and then reads everything again. */
  const change = (question, path, json, outcome) =>
    perform(
      question,
      async (answers) => ({ path, json: await json(answers) }),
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
  return { element, load };
}

/** Each user as {name, roles}, or each role as {name, perm}. `field` names one of them in a request. */
async function readAll(kind, field) {
  const names = (await askEtcd(`/v3/auth/${kind}/list`))[`${kind}s`] ?? [];
  const read = async (name) => {
    const { roles = [], perm = [] } = await askEtcd(`/v3/auth/${kind}/get`, { [field]: name });
    return { name, roles, perm };
  };
  return Promise.all(names.map(read));
}

function makeTag(text, label, remove) {
  const button = el("button", { type: "button", "aria-label": label, onclick: remove }, "×");
  return el("span", { class: "tag" }, text, button);
}

function makeUser({ name, roles }, known, isEnabled, change) {
  // The members would refuse with "invalid auth management".
  const isNeeded = isEnabled && name === "root";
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
    el("b", {}, visible(name)),
    roles.map((role) =>
      isNeeded && role === "root"
        ? " keeps the role root while authentication is on"
        : makeTag(visible(role), `Revoke the role ${role} from ${name}`, () => revoke(role)),
    ),
    free.length > 0 && actionButton("Grant a role…", grant),
    actionButton("Password…", password),
    !isNeeded && actionButton("Delete…", remove, "danger"),
  );
}

function makeRole({ name, perm }, change) {
  const grant = () =>
    change(
      {
        title: `Grant a permission to ${name}`,
        text: "The role keeps its other permissions.",
        button: "Grant",
        fields: PERMISSION_FIELDS,
      },
      "/v3/auth/role/grant",
      async (answers) => ({ name, perm: await withExisting(name, permissionOf(answers)) }),
      (answers) => `Role ${name} may ${describePermission(permissionOf(answers))}`,
    );
  const revoke = ({ key, range_end }, words) =>
    change(
      {
        title: `Revoke this permission from ${name}?`,
        text: [`The role may ${words}`, "The revocation takes effect at once."],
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
    el("b", {}, visible(name)),
    name === "root" && " has all permissions",
    perm.map((permission) => {
      const words = describePermission(permission);
      return makeTag(words, `Revoke: ${words}`, () => revoke(permission, words));
    }),
    name !== "root" && actionButton("Grant a permission…", grant),
    name !== "root" && actionButton("Delete…", remove, "danger"),
  );
}
