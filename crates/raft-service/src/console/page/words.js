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

export const counted = (n, noun) => `${count(n)} ${noun}${n === 1 ? "" : "s"}`;

export function list(names) {
  if (names.length < 2) return names.join("");
  return `${names.slice(0, -1).join(", ")} and ${names.at(-1)}`;
}

const verb = (names, one, many) => `${list(names)} ${names.length === 1 ? one : many}`;

/** Summarizes the cluster: its leader, what has failed, which members lag, and what that means for clients. */
export function situation(cluster) {
  const { members, leader, quorums } = cluster;
  const named = (wanted) => members.filter(wanted).map((member) => member.name);
  const gone = named((member) => !member.view && !member.trouble);
  const out = named((member) => member.trouble);
  const late = named((member) => member.isBehind);
  const [noRoom, full, wrong] = [(view) => view.has_room === false, (view) => view.store?.is_full, (view) => view.is_corrupt]
    .map((has) => named((member) => member.view && has(member.view)));
  const trouble = [
    gone.length && `${verb(gone, "is", "are")} unreachable.`,
    out.length && `${verb(out, "is", "are")} not serving requests.`,
    full.length && "The storage quota is exceeded.",
    noRoom.length && `${verb(noRoom, "is", "are")} low on disk space.`,
    wrong.length && `${verb(wrong, "has", "have")} diverged from the other members.`,
  ].filter(Boolean).join(" ");
  // Each member sends the messages for its own health conditions, with their remedies.
  const reported = members
    .flatMap(({ name, view, trouble }) => (trouble ? [trouble] : view?.troubles ?? []).map((sentence) => `${name} reports: ${sentence}.`)).join("\n");
  // A warning names the member that it's about, and several members may send the same one.
  const warned = [...new Set(members.flatMap(({ view }) => view?.warnings ?? []))].map((warning) => `Warning: ${warning}.`).join("\n");
  const steps = members.filter((member) => member.isBehind && member.view?.catch_up).map(({ name, view }) => ` ${name} is ${view.catch_up.text}.`);
  const wait = late.length ? `${verb(late, "is", "are")} catching up.${steps.join("")}` : "";
  const majority = ({ voters }) => Math.floor(voters / 2) + 1;
  const [weakest] = [...quorums].sort((a, b) => (a.heard - majority(a)) - (b.heard - majority(b)));
  const spare = weakest.heard - majority(weakest);
  const head = leader ? `${leader.name} is the leader.` : spare < 0 ? "No quorum." : "No leader.";
  const means = spare < 0 ? `Writes need ${majority(weakest)} of the ${weakest.voters} voters, but this member can reach only ${weakest.heard}.`
    : !leader ? "Writes will resume when a leader is elected."
    : noRoom.includes(leader.name) ? "Writes are rejected until you free up space on the leader's disk."
    : full.length ? "Only reads and deletes are allowed. Delete keys and compact old revisions, or raise the quota."
    : spare === 0 ? "Tolerates no more failures."
      : `Tolerates ${counted(spare, "failure")}.`;
  return { head, trouble, reported, warned, wait, means };
}

const WHY = {
  "timeout": "no heartbeat from a leader",
  "connection lost": "the connection to the leader was lost",
  "no result": "the previous election had no winner",
  "transfer": "the leader transferred leadership",
  "asked": "an election was requested",
  "quorum lost": "no contact with a majority",
  "disk stalled": "its disk writes are stalled",
  "higher term": "it saw a higher term",
  "vote given": "it voted for another candidate",
  "membership": "the membership changed",
};
export const why = (cause) => WHY[cause] ?? cause;
