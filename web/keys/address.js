// The URL of the Keys screen names a place: the open key, and the prefix that the list shows.
//
//   #keys?prefix=app/                  the folder app/
//   #keys/app%2Fcolor                  a key, beside its folder
//   #keys/app%2Fcolor?prefix=&flat     the same key, beside a flat list of all keys
//   #keys?prefix=app/&search=col       the keys below app/ whose names contain col

import { folderOf } from "./names.js";

/** Any other question mark is part of the key, because people also write these links by hand. */
const ADDRESS = /^#keys(?:\/(?<key>.*?))?(?:\?prefix=(?<prefix>.*?)(?<flat>&flat)?(?:&search=(?<search>.*))?)?$/;

/** Returns {key, prefix, isFlat, search}. `key` is null if no key is open. */
export function readAddress(hash) {
  const parts = hash.match(ADDRESS)?.groups ?? {};
  const key = decode(parts.key ?? "");
  const prefix = parts.prefix === undefined ? folderOf(key) : decode(parts.prefix);
  return { key: key || null, prefix, isFlat: parts.flat !== undefined, search: decode(parts.search ?? "") };
}

export function addressOf({ key, prefix, isFlat, search }) {
  const path = key === null ? "#keys" : `#keys/${encodeURIComponent(key)}`;
  if (prefix === folderOf(key ?? "") && !isFlat && !search) return path;
  const options = `${isFlat ? "&flat" : ""}${search ? `&search=${encodeURIComponent(search)}` : ""}`;
  return `${path}?prefix=${encodeURIComponent(prefix).replaceAll("%2F", "/")}${options}`;
}

/** A percent sign that begins no escape stands for itself. */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
