// The table of members at the top of the page.

import { made } from "./panels.js";
import { bytes, count, span } from "./words.js";

const DAY = 86_400e3;
/** The log warns about a certificate from the same day on. */
const EXPIRY_WARNING = 30 * DAY;

export function drawMembers(cluster) {
  const rows = cluster.members.map((member) => {
    const row = made("tr");
    const name = Object.assign(made("th", member.name), { scope: "row", title: `Member ID ${cluster.shownId(member.id)}` });
    const address = made("td", member.client_urls[0] ?? member.peer_urls[0], "address");
    address.title = cluster.service ? "Peer address" : `Client URLs: ${member.client_urls.join(", ")}\nPeer URLs: ${member.peer_urls.join(", ")}`;
    row.append(name, role(member), address, ...details(member, cluster));
    return row;
  });
  // Redraw only the rows that changed, so that you can select and copy an address.
  const body = document.querySelector("#overview tbody");
  if (body.rows.length !== rows.length) body.replaceChildren(...rows);
  for (const [n, row] of rows.entries()) {
    const shown = body.rows[n];
    if (shown.cells.length !== row.cells.length) {
      shown.replaceWith(row);
      continue;
    }
    for (const [i, cell] of [...row.cells].entries()) {
      if (!shown.cells[i].isEqualNode(cell)) shown.cells[i].replaceWith(cell);
    }
  }
}

function role({ view, trouble, is_voter, is_outgoing }) {
  if (!view) return made("td", trouble ? "Not serving" : "Unreachable", "wrong");
  if (view.role === "leader") return made("td", "Leader", "safe");
  if (!is_voter && !is_outgoing) return made("td", "Learner");
  return view.role.endsWith("candidate") ? made("td", "Candidate", "wait") : made("td", "Follower");
}

/** The cells that only the member itself can fill. */
function details(member, cluster) {
  const { view } = member;
  if (!view) {
    const reason = member.trouble ? "See its message above" : member.error;
    return [Object.assign(made("td", reason, "empty"), { colSpan: 4 })];
  }
  const lag = cluster.commit - view.applied;
  return [
    made("td", view.version ?? "0.3 or earlier"),
    made("td", `${count(lag)} ${lag === 1 ? "entry" : "entries"}`, member.isBehind ? "wait" : ""),
    view.machine?.free_bytes == null ? unknown() : made("td", bytes(view.machine.free_bytes), view.has_room ? "" : "wrong"),
    expiry(view),
  ];
}

function expiry({ machine, now }) {
  if (!machine) return unknown();
  if (machine.has_unreadable_certificate) return made("td", "Unreadable", "wrong");
  if (machine.certificate_expiry === null) return made("td", "No TLS", "empty");
  const left = machine.certificate_expiry - now;
  const cell = left <= 0 ? made("td", "Expired", "wrong") : made("td", `In ${span(left)}`, left < EXPIRY_WARNING ? "wait" : "");
  cell.title = new Date(machine.certificate_expiry).toISOString();
  return cell;
}

const unknown = () => made("td", "Unknown", "empty");
