// Asks the member that served this page for the state of the cluster, twice a second, and draws it.

import { History } from "./history.js";
import { drawMembers } from "./members.js";
import { drawDecisions, drawMembership, drawSizeAndBackups, drawSnapshots, drawStages } from "./panels.js";
import { drawTape } from "./tape.js";
import { drawTimeline } from "./timeline.js";
import { followUsage } from "./usage.js";
import { clock, count, situation } from "./words.js";

const PAUSE = 500;
const PATIENCE = 3000;
/** A follower that lacks more than a second's entries, and at least this many, is catching up. */
const BEHIND = 200;

const history = new History();
const at = (id) => document.getElementById(id);
let token = sessionStorage.getItem("token");
let latest = null;
let heardAt = null;
let signedIn = () => {};

async function look() {
  const headers = token ? { token } : {};
  const answer = await fetch("/console/state", { headers, signal: AbortSignal.timeout(PATIENCE) });
  const state = await answer.json();
  if ((answer.status === 401 || answer.status === 403) && !answer.headers.has("raft-service")) return askWho();
  if (!answer.ok) throw Object.assign(new Error(state.error), { trouble: state.trouble });
  at("sign-in").hidden = true;
  at("cluster").hidden = false;
  latest = understood(state);
  heardAt = Date.now();
  history.add(latest, heardAt);
  draw();
  if (!latest.service) followUsage(latest, headers);
}

/** Returns the state with derived values: the leader, the quorums, and which members are behind. */
function understood(state) {
  const members = state.members.map((member) => {
    const view = state.views[member.id];
    const error = (view?.error ?? "no response yet").replace(/ \(os error \d+\)$/, "");
    return { ...member, name: member.name || member.id.slice(0, 6), view: view?.role ? view : null,
      trouble: view?.trouble, error: error[0].toUpperCase() + error.slice(1) };
  });
  members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const reached = members.filter((member) => member.view);
  const leaders = reached.filter((member) => member.view.role === "leader");
  const leader = leaders.sort((a, b) => b.view.term - a.view.term)[0] ?? null;
  const commit = Math.max(0, ...reached.map((member) => member.view.commit));
  for (const member of reached) {
    const known = leader?.view.progress.find((one) => one.id === member.id);
    const lacks = commit - member.view.applied;
    member.isBehind = known?.mode === "snapshot" || lacks > Math.max(BEHIND, history.rate());
  }
  const half = (isIn) => {
    const voters = members.filter(isIn);
    return { voters: voters.length, heard: voters.filter((member) => member.view).length };
  };
  const quorums = [half((member) => member.is_voter)];
  // A voter in both the old and the new membership counts for both majorities.
  if (state.is_joint) quorums.push(half((member) => member.is_voter || member.is_outgoing));
  const term = Math.max(0, ...reached.map((member) => member.view.term));
  // The operator of a service chooses decimal IDs, but the state has all IDs in hexadecimal.
  const shownId = (id) => (state.service && id ? BigInt(`0x${id}`).toString() : id);
  return { ...state, members, leader, commit, quorums, term, shownId };
}

function draw() {
  const now = heardAt;
  // A service is an application of the library, which has no keys, quota, or users.
  const product = latest.service ?? "raftd";
  for (const section of document.querySelectorAll(".key-value")) section.hidden = Boolean(latest.service);
  const { head, trouble, reported, warned, wait, means } = situation(latest);
  tell(at("headline"), head, { trouble, wait });
  tell(at("situation"), means, { reported, warned });
  at("cluster").dataset.phase = latest.leader ? "led" : "leaderless";
  document.title = `${head} ${product} cluster ${latest.cluster}`;
  drawRate(now);
  drawMembers(latest);
  drawSizeAndBackups(latest);
  drawTape(latest, history);
  drawTimeline(latest, history, now, document.querySelector("#kinds input:checked").value);
  drawDecisions(latest);
  drawStages(latest, history);
  drawSnapshots(latest);
  drawMembership(latest);
  const from = latest.members.find((member) => member.id === latest.from);
  tell(at("identity"), `Cluster ${latest.cluster} · Term ${count(latest.term)} · Viewed from ${from?.name ?? latest.from}`);
  tell(at("about"), `${product} ${latest.version}`);
}

/** Changes a text only if it differs: screen readers announce every change. */
function tell(place, text, marked = {}) {
  const marks = Object.entries(marked).filter(([, said]) => said);
  if (place.textContent === [text, ...marks.map(([, said]) => said)].join(" ")) return;
  place.textContent = text;
  for (const [name, said] of marks) {
    const mark = document.createElement("em");
    mark.className = name;
    mark.textContent = said;
    place.append(" ", mark);
  }
}

function drawRate(now) {
  const rates = history.rates();
  const most = Math.max(10, ...rates.map(({ rate }) => rate));
  const points = rates.map(({ at, rate }) => `${(240 - (now - at) / 500).toFixed(1)} ${(47 - rate / most * 45).toFixed(1)}`);
  const line = points.length > 1 ? `M${points.join("L")}` : "";
  const area = line && `${line}V48H${points[0].split(" ")[0]}Z`;
  document.querySelector("#rate .line").setAttribute("d", line);
  document.querySelector("#rate .area").setAttribute("d", area);
  document.querySelector("#rate output").textContent = count(Math.round(history.rate()));
}

/** Shows the form and waits for a login: each request without a token is one line in the log. */
function askWho() {
  at("sign-in").hidden = false;
  at("cluster").hidden = true;
  at("sign-in").elements.name.focus();
  return new Promise((wake) => { signedIn = wake; });
}

at("sign-in").addEventListener("submit", async (event) => {
  event.preventDefault();
  const { name, password } = Object.fromEntries(new FormData(event.target));
  const text = String.fromCharCode(...new TextEncoder().encode(`${name}:${password}`));
  const headers = { authorization: `Basic ${btoa(text)}` };
  const answer = await fetch("/console/token", { method: "POST", headers });
  const told = await answer.json();
  at("refused").textContent = answer.ok ? "" : told.error;
  if (!answer.ok) return;
  token = told.token;
  sessionStorage.setItem("token", token);
  event.target.reset();
  signedIn();
});

at("kinds").addEventListener("change", () => latest && draw());

/** Shows that the page is out of date, with links to the consoles of other members. */
function lost(error) {
  const place = at("lost");
  const asOf = heardAt ? `This page shows the cluster as of ${clock(heardAt)}. ` : "";
  const served = latest?.members.find((member) => member.id === latest.from)?.name ?? "This member";
  place.textContent = error.trouble ? `${served} is not serving requests: ${error.trouble}. ${asOf}`
    : `${served} is not responding. ${asOf}Retrying… `;
  place.dataset.trouble = error.trouble ?? "";
  place.title = String(error);
  const others = latest?.members.filter((member) => member.id !== latest.from && member.client_urls.length) ?? [];
  for (const other of others) {
    const link = document.createElement("a");
    link.href = new URL("/console", other.client_urls[0]);
    link.textContent = `Open the console on ${other.name}`;
    place.append(link, " ");
  }
  place.hidden = false;
  at("cluster").classList.add("old");
}

for (;;) {
  try {
    await look();
    at("lost").hidden = true;
    at("cluster").classList.remove("old");
  } catch (error) {
    if (at("lost").hidden || !heardAt || at("lost").dataset.trouble !== (error.trouble ?? "")) lost(error);
  }
  await new Promise((wake) => setTimeout(wake, PAUSE));
}
