// Describes the state of the cluster in two sentences: the leader, and what its followers do.
// This is a pure function of the members' reports, so that the heading, the text of the picture and the
// announcements agree.

/** Names as people list them. */
function list(names) {
  if (names.length < 2) return names[0] ?? "nobody";
  return `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

/** Returns {tone: "good" | "waiting" | "bad", title, detail, leader}. Only the page misses the members `outOfSight`. */
export function leadershipVerdict(members, reached, outOfSight = []) {
  if (members.length === 0) {
    return { tone: "waiting", title: "Connecting", detail: "Waiting for the first reply.", leader: null };
  }
  const voters = members.filter((node) => node.voter);
  const majority = Math.floor(voters.length / 2) + 1;
  if (reached.length === 0) {
    return {
      tone: "bad",
      title: "No member is reachable",
      detail: "This page tries again every second. Check whether the members are running.",
      leader: null,
    };
  }
  const leaders = reached.filter((node) => node.says.role === "leader");
  const newest = leaders.toSorted((a, b) => b.says.term - a.says.term)[0];
  if (!newest) return byHearsay(reached) ?? withoutLeader(reached, voters, majority);

  const others = reached.filter((node) => node !== newest);
  const astray = others.filter((node) => node.says.leaderId !== newest.name);
  if (astray.length > 0) return disagreement(newest, astray);

  const missing = members.filter((node) => !reached.includes(node));
  const follow = others.length > 0 ? `${list(others.map(({ name }) => name))} ${verb(others, "follow")}.` : "";
  const lost = missing.filter((node) => !outOfSight.includes(node)).map(({ name }) => name);
  const unseen = outOfSight.map(({ name }) => name);
  const absent =
    (lost.length > 0 ? ` This page cannot reach ${list(lost)}.` : "") +
    (unseen.length > 0 ? ` ${list(unseen)} ${verb(unseen, "answer")} the leader, but not this page.` : "");
  return {
    tone: lost.length > 0 ? "waiting" : "good",
    title: `${newest.name} leads`,
    detail: `${follow}${absent} Writes need ${majority} of ${voters.length} voters.`.trim(),
    leader: newest.name,
  };
}

/** The page cannot reach the leader, but its followers can. */
function byHearsay(reached) {
  const follows = reached[0].says.leaderId;
  if (!follows || reached.some((node) => node.says.leaderId !== follows)) return null;
  const names = reached.map(({ name }) => name);
  return {
    tone: "waiting",
    title: `${follows} leads`,
    detail: `${list(names)} ${verb(reached, "follow")}. This page cannot reach ${follows}.`,
    leader: follows,
  };
}

function withoutLeader(reached, voters, majority) {
  // A leader without a majority reports itself as a candidate, but asks for no votes.
  const alone = reached.find((node) => node.says.elected);
  const candidates = reached.filter((node) => node.says.role === "candidate" && node !== alone);
  const answering = reached.filter((node) => node.voter).length;
  if (answering < majority) {
    const votes = `A leader needs ${majority} of ${voters.length} votes, but this page reaches only ${answering}.`;
    return {
      tone: "bad",
      title: "No leader",
      detail: `${votes} Writes are refused. Reads may return old data.`,
      leader: null,
    };
  }
  const asks = `${list(candidates.map(({ name }) => name))} ${verb(candidates, "ask")} for votes.`;
  const old = alone ? `No majority answers ${alone.name}.` : "The old leader is unreachable.";
  const state = candidates.length > 0 ? asks : old;
  return {
    tone: "waiting",
    title: "Electing a leader",
    detail: `${state} Writes wait until a member has ${majority} votes.`,
    leader: null,
  };
}

/** Some members do not follow the newest leader: they are cut off, or have not heard of it yet. */
function disagreement(newest, astray) {
  const views = astray.map(({ name, says }) => {
    if (says.role === "leader") return `${name} still reports itself as the leader of term ${says.term}`;
    return says.leaderId ? `${name} still follows ${says.leaderId}` : `${name} knows no leader`;
  });
  return {
    tone: "bad",
    title: `${newest.name} leads, but not all members follow`,
    detail: `${list(views)}. Only ${newest.name}, in term ${newest.says.term}, can commit writes.`,
    leader: newest.name,
  };
}

/** "node-2 follows", "node-2 and node-3 follow". */
function verb(nodes, word) {
  return nodes.length === 1 ? `${word}s` : word;
}
