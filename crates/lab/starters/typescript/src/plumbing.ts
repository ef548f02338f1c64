// The settings, the HTTP server and the messages between nodes. You need not change this file.
//
// An exception in one of your functions ends the node, so that the grader shows it to you.

import http from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

// eslint-disable-next-line @typescript-eslint/no-explicit-any -- The fields of the messages are the student's choice.
export type Json = Record<string, any>;
/** A status and a body. */
export type Response = [number, Json];

export const NODE_ID: string = process.env.NODE_ID ?? "node-1";
export const PORT: number = Number(process.env.PORT ?? 4000);
/** The URLs of the other nodes. */
export const PEERS: string[] = (process.env.PEERS ?? "").split(",").filter((url) => url !== "");
/** A directory whose files survive a restart. */
export const DATA_DIR: string = process.env.DATA_DIR ?? ".";
/** The shortest election timeout, in milliseconds. */
export const TIMEOUT: number = Number(process.env.GRADER_TIMEOUT_MS ?? 1000);

export interface Handlers {
  status(): Json;
  onTick(): void;
  onMessage(kind: string, message: Json): Json;
  onKey(method: string, key: string, value: unknown, query: URLSearchParams): Response | Promise<Response>;
}

/** The time in milliseconds, on a clock that never jumps. */
export function now(): number {
  return performance.now();
}

/**
 * Sends a message to `onMessage` of one of the PEERS, and returns at once.
 *
 * `onReply` runs when the reply arrives, and never if the peer does not answer within 3 * TIMEOUT. Your node's role and
 * term may have changed by then.
 */
export function send(peer: string, kind: string, message: Json, onReply?: (reply: Json) => void): void {
  const headers = { "Content-Type": "application/json" };
  const options = { method: "POST", headers, agent: false, signal: AbortSignal.timeout(3 * TIMEOUT) };
  const ignore = (): void => {};
  const request = http.request(`${peer}/internal/${kind}`, options, (response) => {
    json(response).then((reply) => onReply?.(reply as Json), ignore);
  });
  request.on("error", ignore).end(JSON.stringify(message));
}

/**
 * Waits until the condition holds. Returns false if the time is over first.
 *
 * The level `raft` needs this in `onKey`, to wait for a majority.
 */
export async function waitUntil(condition: () => boolean, milliseconds: number): Promise<boolean> {
  const deadline = now() + milliseconds;
  while (!condition()) {
    if (now() > deadline) return false;
    await sleep(2);
  }
  return true;
}

async function route(node: Handlers, request: http.IncomingMessage): Promise<Response> {
  const method = request.method ?? "GET";
  let url: URL, path: string, body: unknown;
  try {
    url = new URL(request.url ?? "/", "http://localhost");
    path = decodeURIComponent(url.pathname);
    body = method === "PUT" || method === "POST" ? await json(request) : undefined;
  } catch {
    return [400, { error: "Invalid JSON" }];
  }

  if (method === "GET" && path === "/status") return [200, node.status()];
  if (method === "POST" && path.startsWith("/internal/")) {
    return [200, node.onMessage(path.slice("/internal/".length), body as Json)];
  }
  if (["GET", "PUT", "DELETE"].includes(method) && path.startsWith("/key/")) {
    return node.onKey(method, path.slice("/key/".length), body, url.searchParams);
  }
  return [404, { error: "Not found" }];
}

/** Runs the node for ever. */
export function serve(node: Handlers): void {
  const server = http.createServer(async (request, response) => {
    const [status, body] = await route(node, request);
    response.statusCode = status;
    response.setHeader("Content-Type", "application/json").end(JSON.stringify(body));
  });
  server.listen(PORT, "127.0.0.1", () => {
    console.log(`[${NODE_ID}] Store Node listening on port ${PORT}`);
    setInterval(() => node.onTick(), TIMEOUT / 50);
  });
}
