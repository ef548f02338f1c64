// One node of a replicated key-value store. README.md has your tasks, and plumbing.ts what you can use:
//
//   plumbing.NODE_ID, plumbing.PEERS, plumbing.TIMEOUT, plumbing.now()
//   plumbing.send(peer, "vote", { term: this.term }, (reply) => ...)
//
// Whatever you print with `console.log` appears in the grader's diagram.

import * as plumbing from "./plumbing.js";
import type { Json, Response } from "./plumbing.js";

class Node implements plumbing.Handlers {
  role: "follower" | "candidate" | "leader" = "follower";
  term = 0;
  leaderId: string | null = null;
  /** JSON has no maps, so send `[...this.data]`, and receive it with `new Map(...)`. */
  data = new Map<string, unknown>();

  /** Answers GET /status. A leader names itself as `leaderId`. */
  status(): Json {
    return { nodeId: plumbing.NODE_ID, role: this.role, term: this.term, leaderId: this.leaderId };
  }

  /** Runs about fifty times in each TIMEOUT. */
  onTick(): void {
    // TODO (task 1): start an election if no leader has been heard for too long.
    // TODO (task 2): as a candidate, ask each peer for its vote. As the leader, send heartbeats.
  }

  /** Receives what a peer has sent with `plumbing.send`, and returns the reply. */
  onMessage(kind: string, message: Json): Json {
    // TODO (task 2): answer requests for votes, and heartbeats.
    // TODO (tasks 3 and 5): store what the leader sends.
    return { term: this.term };
  }

  /** Answers GET, PUT and DELETE on /key/{key}. */
  async onKey(method: string, key: string, value: unknown, query: URLSearchParams): Promise<Response> {
    if (method !== "GET" && this.role !== "leader") {
      return [503, { error: "Not the leader", currentRole: this.role, leaderId: this.leaderId ?? "Unknown" }];
    }
    if (method !== "PUT" && !this.data.has(key)) return [404, { error: "Key not found", key }];
    if (method === "GET") return [200, { key, value: this.data.get(key), nodeRole: this.role }];

    if (method === "PUT") this.data.set(key, value);
    else this.data.delete(key);
    // TODO (task 3): get this write to the followers.
    return [200, { success: true, key, leaderId: plumbing.NODE_ID }];
  }
}

plumbing.serve(new Node());
