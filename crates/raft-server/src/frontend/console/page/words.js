// Formats numbers, times and sentences.

export const count = (n) => n.toLocaleString("en");

export function bytes(n) {
  const units = ["B", "KB", "MB", "GB", "TB"];
  let unit = 0;
  while (n >= 1000 && unit < units.length - 1) { n /= 1000; unit += 1; }
  return `${n < 10 && unit > 0 ? n.toFixed(1) : Math.round(n)} ${units[unit]}`;
}

export function span(ms) {
  if (ms < 1) return `${Math.max(1, Math.round(ms * 1000))} µs`;
  if (ms < 1000) return `${ms < 10 ? ms.toFixed(1) : Math.round(ms)} ms`;
  const units = [[86_400e3, "day"], [3600e3, "hour"], [60e3, "minute"], [1e3, "second"]];
  const [size, name] = units.find(([size]) => ms >= size);
  const n = Math.floor(ms / size);
  return `${n} ${name}${n === 1 ? "" : "s"}`;
}

export const clock = (at) => new Date(at).toLocaleTimeString("en-GB");

const SMALL = ["No", "One", "Two", "Three", "Four", "Five", "Six", "Seven", "Eight", "Nine"];
export const spelled = (n) => SMALL[n] ?? count(n);

export function list(names) {
  if (names.length < 2) return names.join("");
  return `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

const verb = (names, one, many) => `${list(names)} ${names.length === 1 ? one : many}`;

/** The state of the cluster in sentences: the leader, failures, members that are behind, and what that means. */
export function situation(cluster) {
  const { members, leader, quorums } = cluster;
  const named = (wanted) => members.filter(wanted).map((member) => member.name);
  const gone = named((member) => !member.view && !member.trouble);
  const out = named((member) => member.trouble);
  const late = named((member) => member.isBehind);
  const others = named((member) => member.view && member !== leader && !member.isBehind);
  const asking = named((member) => member.view?.role.endsWith("candidate"));
  const [noRoom, full, wrong] = [(view) => view.has_room === false, (view) => view.store?.is_full, (view) => view.is_corrupt]
    .map((has) => named((member) => member.view && has(member.view)));
  const trouble = [
    gone.length && `${list(gone)} cannot be reached.`,
    out.length && `${verb(out, "serves", "serve")} nothing.`,
    full.length && `The store of ${list(full)} is full.`,
    noRoom.length && `The disk of ${list(noRoom)} is nearly full.`,
    wrong.length && `The data of ${list(wrong)} is not that of the others.`,
  ].filter(Boolean).join(" ");
  // Each member sends the messages for its own troubles, with their remedies.
  const reported = members
    .flatMap(({ name, view, trouble }) => (trouble ? [trouble] : view?.troubles ?? []).map((sentence) => `${name} reports: ${sentence}.`)).join("\n");
  const steps = members.filter((member) => member.isBehind && member.view?.catch_up).map(({ name, view }) => ` ${name} is ${view.catch_up.text}.`);
  const wait = late.length ? `${verb(late, "is", "are")} catching up.${steps.join("")}` : "";
  let head = "No leader.";
  if (leader) {
    const follow = others.length > 4 ? `${spelled(others.length).toLowerCase()} follow`
      : verb(others, "follows", "follow");
    head = others.length ? `${leader.name} leads, ${follow}.` : `${leader.name} leads.`;
  } else if (asking.length) {
    head = `No leader. ${verb(asking, "asks", "ask")} for votes.`;
  }
  const spare = Math.min(...quorums.map(({ voters, heard }) => heard - (Math.floor(voters / 2) + 1)));
  const means = spare < 0 ? "Writes are not possible without a majority."
    : !leader ? "Writes wait for the next leader."
    : noRoom.includes(leader.name) ? "Writes are refused until the disk of the leader has free space."
    : full.length ? "Only reads and deletions are possible: delete keys and compact the history, or raise the quota."
    : spare === 0 ? "No further member may fail."
      : `${spelled(spare)} more may fail.`;
  return { head, trouble, reported, wait, means: `Term ${count(cluster.term)}. ${means}` };
}

const WHY = {
  "timeout": "no heartbeat from a leader",
  "connection lost": "the connection to the leader broke",
  "no result": "the previous election had no result",
  "transfer": "the leader transferred leadership",
  "asked": "an election was requested",
  "quorum lost": "no contact with a majority",
  "disk stalled": "its disk writes are stalled",
  "higher term": "a higher term was seen",
  "vote given": "it voted for another candidate",
  "membership": "the membership changed",
};
export const why = (cause) => WHY[cause] ?? cause;
