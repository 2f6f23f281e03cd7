// The page of a node: shows the live state of the cluster, and moves to another node if this one fails.
// Scripts of services import the exported functions from "/page/0.js".

const { node, token } = document.querySelector("meta[name=server]").dataset;

// The node that serves this page.
export const me = Number(node);

const LOST_AFTER_MS = 2000;
const CUT_OFF_MS = 3000;
const PROBE_TIMEOUT_MS = 1000;
const ROUND_TRIP_MAX_MS = 2000;
const HISTORY_MS = 60_000;
const SLOTS_SHOWN = 16;
const CHANGES_SHOWN = 8;
const MESSAGES_SHOWN = 3; // For each link and state.
const SUSPICION_SHOWN = 100; // In thousandths. Smaller ones are normal.
const REPEATS = 20;
const REPEAT_DELAY_MS = 500;
const ANSWER_TIMEOUT_MS = 10_000;

const byId = (id) => document.getElementById(id);

// Creates an element. Text is never read as HTML.
export function element(name, properties = {}, ...children) {
  const created = Object.assign(document.createElement(name), properties);
  created.append(...children);
  return created;
}

// Adds a section to the page, before the other ones, and returns it.
export function addSection(title) {
  const id = `section-${title.toLowerCase().replaceAll(" ", "-")}`;
  const section = element("section", {}, element("h2", { id }, title));
  section.setAttribute("aria-labelledby", id);
  byId("warning").after(section);
  return section;
}

// The part of the address after "#" keeps what another node needs to continue this page.
export function recall(key) {
  return new URLSearchParams(location.hash.slice(1)).get(key) ?? "";
}

export function remember(key, value) {
  if (recall(key) === value) return;
  const kept = new URLSearchParams(location.hash.slice(1));
  if (value) kept.set(key, value);
  else kept.delete(key);
  history.replaceState(null, "", `#${kept}`);
}

// A time limit: `floorMs`, or a number of round trips from here through this node to its farthest peer.
function limitMs(floorMs, roundTrips) {
  const [loaded] = performance.getEntriesByType("navigation");
  const toNode = loaded ? loaded.responseStart - loaded.requestStart : 0;
  const links = Object.values(lastState?.nodes.find((one) => one.node === me)?.links ?? {});
  const toPeer = Math.max(0, ...links.map((link) => (link.rtt_us ?? 0) / 1000));
  return Math.ceil(Math.max(floorMs, roundTrips * Math.min(toNode + toPeer, ROUND_TRIP_MAX_MS)));
}

// Reads from this node. Fails with the message of the node.
export async function get(path) {
  return answerOf(await fetch(path, { signal: AbortSignal.timeout(limitMs(ANSWER_TIMEOUT_MS, 24)) }));
}

// Sends a change. It runs once, although it is repeated if the cluster is busy or has no leader.
export async function send(method, path, body = {}, key = crypto.randomUUID()) {
  const headers = { "Content-Type": "application/json", "X-Page-Token": token, "Idempotency-Key": key };
  for (let repeat = 1; ; repeat += 1) {
    const signal = AbortSignal.timeout(limitMs(ANSWER_TIMEOUT_MS, 24));
    const response = await fetch(path, { method, headers, signal, body: JSON.stringify(body) });
    if (![429, 503, 504].includes(response.status) || repeat === REPEATS) return answerOf(response);
    await new Promise((resolve) => setTimeout(resolve, REPEAT_DELAY_MS));
  }
}

async function answerOf(response) {
  const answer = await response.json();
  if (!response.ok) throw Object.assign(new Error(answer.error), { status: response.status });
  return answer;
}

// Calls `show` now and after each interval, unless the page is hidden. Errors are ignored: the next
// call may succeed.
export async function repeat(intervalMs, show) {
  for (;;) {
    if (!document.hidden) await show().catch(() => {});
    await new Promise((resolve) => setTimeout(resolve, intervalMs));
  }
}

const listeners = [];

// Calls `listener` with each state of the cluster.
export function onStatus(listener) {
  listeners.push(listener);
}

// The connection to this node, and the way to another one.

let stream = null;
let lastEvent = Date.now();
let lastState = null;
const pages = new Map(); // The last known address of the page of each node.
let cutOffSince = null;
let isLeaving = false;

function connect() {
  lastEvent = Date.now();
  stream = new EventSource("/v1/status?follow");
  // If the node has refused the stream, the timer below moves the page. That limits the rate of moves.
  stream.onerror = () => lastState && leave(`Node ${me} does not answer.`);
  stream.onmessage = (event) => {
    lastEvent = Date.now();
    const state = JSON.parse(event.data);
    for (const one of state.nodes) if (one.http) pages.set(one.node, one.http);
    show(state);
    checkQuorum(state);
    lastState = state;
    for (const listener of listeners) listener(state);
  };
}

setInterval(() => {
  // Before its first event, the node connects to peers whose distance the page does not know.
  const isStarting = lastState === null && stream.readyState === EventSource.OPEN;
  const limit = limitMs(isStarting ? ANSWER_TIMEOUT_MS : LOST_AFTER_MS, 8);
  if (!document.hidden && Date.now() - lastEvent > limit) leave(`Node ${me} does not answer.`);
}, 500);

// A browser allows few connections to a server, so hidden pages have none.
document.addEventListener("visibilitychange", () => {
  stream.close();
  if (!document.hidden) connect();
});

function warn(text) {
  const warning = byId("warning");
  if (warning.textContent !== text) warning.textContent = text;
  warning.hidden = !text;
}

function checkQuorum(state) {
  const { reached, needed, total } = state.nodes.find((one) => one.node === me)?.reach ?? {};
  if (!(reached < needed)) {
    cutOffSince = null;
    remember("left", "");
    return warn("");
  }
  cutOffSince ??= Date.now();
  const text = `Node ${me} is cut off: it reaches ${reached} of ${total} nodes and needs ${needed}.`;
  if (Date.now() - cutOffSince > limitMs(CUT_OFF_MS, 10)) leave(text, false);
  else warn(`${text} What this page shows may be old.`);
}

// Continues at the first node that answers, which can be this one after a restart. A browser does not
// show the answer of another node to this page, but reports whether there is one.
async function leave(reason, canStay = true) {
  if (isLeaving) return;
  isLeaving = true;
  const left = recall("left").split(" ");
  const isOther = ([other, url]) => other !== me && url !== location.origin && !left.includes(`${other}`);
  const candidates = [...pages].filter(isOther).map(([, url]) => url);
  if (canStay) candidates.push(location.origin);
  warn(`${reason} Looking for another node.`);
  const probe = async (url) => {
    const signal = AbortSignal.timeout(limitMs(PROBE_TIMEOUT_MS, 5));
    await fetch(`${url}/livez`, { mode: "no-cors", cache: "no-store", signal });
    return url;
  };
  const found = await Promise.any(candidates.map(probe)).catch(() => null);
  if (found === null) {
    setTimeout(() => (isLeaving = false), 500);
  } else {
    stream.close();
    if (!canStay) remember("left", [...left, me].join(" ").trim());
    if (found === location.origin) location.reload();
    else location.replace(`${found}/${location.hash}`);
  }
}

// The picture of the cluster.

const leaders = []; // Each leader of the last minute, and since when.
const rows = new Map();

function show(state) {
  const { leader, nodes, reason, changes } = state;
  const ballot = nodes.find((one) => one.node === leader)?.ballot;
  const why = reason ? `: ${reason}` : "";
  const text = leader ? `Node ${leader} leads with ballot ${ballot}${why}` : "There is no leader";
  const line = byId("leader");
  // Screen readers read each change.
  if (line.textContent !== text) line.textContent = text;
  showRing(leader, nodes);
  showNodes(leader, nodes);
  showLeaders(leader);
  const latest = changes.slice(-CHANGES_SHOWN).reverse();
  byId("changes").replaceChildren(...latest.map((change) => element("li", {}, describe(change))));
}

function describe({ at_ms, node, leader, ballot, why, detect_ms, elect_ms, ready_ms }) {
  const time = new Date(at_ms).toLocaleTimeString();
  const what = leader ? `node ${leader} leads with ballot ${ballot}` : "no leader";
  const parts = [[detect_ms, "detected"], [elect_ms, "elected"], [ready_ms, "ready"]];
  const took = parts.filter(([ms]) => ms !== undefined).map(([ms, name]) => `, ${name} after ${ms} ms`);
  return `${time} node ${node}: ${what}: ${why}${took.join("")}`;
}

// Changes only what differs, so that text can be selected and read aloud.
function showNodes(leader, nodes) {
  const last = Math.max(...nodes.map((one) => one.chosen ?? 0));
  for (const one of nodes) {
    if (!rows.has(one.node)) rows.set(one.node, addRow(one.node));
    const { cells, slots } = rows.get(one.node);
    const suspected = Object.entries(one.suspicion).filter(([, level]) => level >= SUSPICION_SHOWN);
    const applied = one.applied === null ? "" : one.applied.toLocaleString("en");
    const texts = [
      one.state,
      applied && last > one.applied ? `${applied} (${last - one.applied})` : applied,
      one.gaps ? `${one.gaps} missing` : "",
      one.node === leader ? "" : milliseconds(one.links[leader]?.rtt_us),
      milliseconds(one.write_us),
      suspected.map(([peer, level]) => `${peer}: ${(level / 1000).toFixed(1)}`).join(", "),
    ];
    for (const [index, text] of texts.entries()) {
      if (cells[index].textContent !== text) cells[index].textContent = text;
    }
    for (const [index, cell] of slots.entries()) {
      const slot = last - SLOTS_SHOWN + 1 + index;
      cell.hidden = slot < 1 || one.chosen === null;
      cell.className = one.applied >= slot ? "applied" : one.chosen >= slot ? "chosen" : "";
    }
  }
  const reasons = nodes.filter((one) => one.why).map((one) => `Node ${one.node}: ${one.why}.`).join(" ");
  if (byId("reasons").textContent !== reasons) byId("reasons").textContent = reasons;
  for (const [node, { row }] of rows) if (!nodes.some((one) => one.node === node)) row.remove();
}

function addRow(node) {
  const slots = Array.from({ length: SLOTS_SHOWN }, () => element("i"));
  const shown = element("span", { className: "slots" }, ...slots);
  shown.setAttribute("aria-hidden", "true");
  const cells = Array.from({ length: 6 }, () => element("span"));
  const [state, applied, gaps, roundTrip, write, suspects] = cells;
  const row = element("tr", {},
    element("th", { scope: "row" }, `${node}`),
    element("td", {}, state),
    element("td", { className: "number" }, applied),
    element("td", {}, shown, " ", gaps),
    element("td", { className: "number" }, roundTrip),
    element("td", { className: "number" }, write),
    element("td", {}, suspects));
  byId("nodes").append(row);
  return { row, cells, slots };
}

function milliseconds(micros) {
  return micros ? `${(micros / 1000).toFixed(micros < 10_000 ? 2 : 0)} ms` : "";
}

const colorOf = (leader) => `hsl(${(leader * 137 + 80) % 360} 55% 38%)`;

function showLeaders(leader) {
  const now = Date.now();
  if (leaders.at(-1)?.leader !== leader) leaders.push({ leader, since: now });
  while (leaders.length > 1 && leaders[1].since < now - HISTORY_MS) leaders.shift();
  byId("leaders").replaceChildren(...leaders.map((one, index) => {
    const start = Math.max(one.since, now - HISTORY_MS);
    const end = leaders[index + 1]?.since ?? now;
    const run = element("span", {}, one.leader ? `${one.leader}` : "");
    run.style.flex = `${end - start} 0 0`;
    if (one.leader) run.style.background = colorOf(one.leader);
    return run;
  }));
}

// The ring of nodes. Messages move along the links at the rate at which the nodes send them.

const isStill = matchMedia("(prefers-reduced-motion: reduce)");
let ringOf = "";

function svg(name, attributes, ...children) {
  const created = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) created.setAttribute(key, value);
  created.append(...children);
  return created;
}

function place(index, count) {
  const angle = (2 * Math.PI * index) / count - Math.PI / 2;
  return { x: Math.round(140 * Math.cos(angle)), y: Math.round(70 * Math.sin(angle)) - (count === 3 ? 5 : 10) };
}

function showRing(leader, nodes) {
  const ring = byId("ring");
  const places = new Map(nodes.map((one, index) => [one.node, place(index, nodes.length)]));
  const members = nodes.map((one) => one.node).join(" ");
  if (ringOf !== members) {
    ringOf = members;
    const links = nodes.flatMap((one, index) => nodes.slice(index + 1).map((other) => {
      const [from, to] = [places.get(one.node), places.get(other.node)];
      return svg("line", { id: `link-${one.node}-${other.node}`, x1: from.x, y1: from.y, x2: to.x, y2: to.y });
    }));
    const circles = nodes.map((one) => {
      const { x, y } = places.get(one.node);
      return svg("g", { id: `node-${one.node}`, class: "node", transform: `translate(${x} ${y})` },
        svg("circle", { r: 19 }),
        svg("text", { class: "digit", y: 5 }, `${one.node}`),
        svg("text", { class: "label", y: 34 }));
    });
    ring.replaceChildren(...links, svg("g", { id: "messages" }), ...circles);
  }
  for (const one of nodes) {
    const isDown = ["down", "cut off"].includes(one.state);
    const group = byId(`node-${one.node}`);
    group.setAttribute("class", `node ${isDown ? "down" : one.node === leader ? "leads" : ""}`);
    group.querySelector(".label").textContent = one.state;
  }
  for (const [index, one] of nodes.entries()) {
    for (const other of nodes.slice(index + 1)) {
      const isUp = one.links[other.node]?.up || other.links[one.node]?.up;
      byId(`link-${one.node}-${other.node}`).setAttribute("class", isUp ? "" : "down");
    }
  }
  const states = nodes.map((one) => `Node ${one.node}: ${one.state}`);
  ring.setAttribute("aria-label", `${states.join(". ")}.`);
  if (!isStill.matches && !document.hidden) showMessages(nodes, places);
}

function showMessages(nodes, places) {
  for (const one of nodes) {
    const before = lastState?.nodes.find((other) => other.node === one.node)?.links ?? {};
    for (const [peer, link] of Object.entries(one.links)) {
      const sent = link.sent - (before[peer]?.sent ?? link.sent);
      const count = Math.min(MESSAGES_SHOWN, Math.ceil(Math.log10(Math.max(1, sent))));
      const to = places.get(Number(peer));
      for (let index = 0; to && link.up && index < count; index += 1) {
        move(places.get(one.node), to, (index * 250) / count);
      }
    }
  }
}

function move(from, to, delay) {
  const message = svg("circle", { class: "message", r: 3, opacity: 0 });
  byId("messages").append(message);
  const at = ({ x, y }) => ({ transform: `translate(${x}px, ${y}px)`, opacity: 1 });
  const animation = message.animate([at(from), at(to)], { duration: 600, delay, easing: "ease-in-out" });
  animation.onfinish = () => message.remove();
}

connect();
