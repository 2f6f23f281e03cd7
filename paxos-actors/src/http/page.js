// The page of a node: shows the live state of the cluster, and moves to another node if this one fails.
// Scripts of services import the exported functions from "/page/0.js".

const { node } = document.querySelector("meta[name=server]").dataset;
let { token } = document.querySelector("meta[name=server]").dataset;

// The node that serves this page.
export const me = Number(node);

// The URL of the server. Below a proxy, it can have a path.
const base = new URL("..", import.meta.url).href.replace(/\/$/, "");

// The URL of a path of this server, such as "/v1/status".
export function urlOf(path) {
  return path.startsWith("/") ? base + path : path;
}

const LOST_AFTER_MS = 2000;
const CUT_OFF_MS = 5000;
const PROBE_TIMEOUT_MS = 1000;
const ROUND_TRIP_MAX_MS = 2000;
const HISTORY_MS = 60_000;
const SLOTS_SHOWN = 16;
const CHANGES_SHOWN = 8;
const MESSAGES_SHOWN = 3; // For each link and state.
const ROWS_SHOWN = 20; // On one page of a list.
const REPEAT_FOR_MS = 300_000;
const KEY_TRUSTED_MS = 600_000; // By default, a cluster keeps an idempotency key for an hour.
const REPEAT_DELAY_MS = 500;
const ANSWER_TIMEOUT_MS = 10_000;
const NO_ANSWER = 0; // In place of a status.
const TYPING_PAUSE_MS = 1500;
const ADDRESS_DELAY_MS = 200;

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

// A name as a part of a path. A browser would resolve "." and "..", and so call another path.
export function segment(name) {
  if (name === "." || name === "..") throw new Error(`A browser cannot use the name "${name}": choose another one.`);
  return encodeURIComponent(name);
}

// The part of the address after "#" keeps what another node needs to continue this page.
// The address follows with a delay, so a reload continues with a copy in the storage of the tab.
const isReload = performance.getEntriesByType("navigation")[0]?.type === "reload";
const copy = isReload ? withStorage((storage) => storage.getItem("memory")) : null;
const memory = new URLSearchParams(copy ?? location.hash.slice(1));
let addressTimer = null;
saveCopy();

// Users can block the storage.
function withStorage(use) {
  try {
    return use(sessionStorage);
  } catch {
    return null;
  }
}

function saveCopy() {
  withStorage((storage) => storage.setItem("memory", memory));
}

export function recall(key) {
  return memory.get(key) ?? "";
}

export function remember(key, value) {
  if (recall(key) === value) return;
  if (value) memory.set(key, value);
  else memory.delete(key);
  updateAddress();
}

// Browsers refuse frequent changes of the address.
function updateAddress() {
  saveCopy();
  clearTimeout(addressTimer);
  addressTimer = setTimeout(() => history.replaceState(null, "", `#${memory}`), ADDRESS_DELAY_MS);
}

// The keys of fields and of unsaved changes. What the page shows for them outranks an older address.
const shownKeys = new Set();

addEventListener("hashchange", () => {
  for (const [key, value] of new URLSearchParams(location.hash.slice(1))) {
    if (!shownKeys.has(key)) memory.set(key, value);
  }
  updateAddress();
});

const keptFields = new Map();

// Lets a text field keep its text and its cursor when the page continues at another node.
export function keep(field, key) {
  keptFields.set(field, key);
  shownKeys.add(key);
  field.value = memory.get(key) ?? field.value;
  field.addEventListener("input", () => {
    memory.set(key, field.value);
    updateAddress();
  });
  const [focused, start, end] = recall("focus").split(" ");
  if (focused !== key) return;
  remember("focus", "");
  // The caller has yet to add the field to the page.
  queueMicrotask(() => {
    field.focus();
    field.setSelectionRange(Number(start), Number(end));
  });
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
  return answerOf(await call(path));
}

let sendsWaiting = 0;

// Sends a change. It runs once, although it is repeated while the node or the cluster cannot answer.
// If `key` is null, it is sent only once. An error has `isRefusal` if the change had no effect.
export async function send(method, path, body = {}, key = crypto.randomUUID()) {
  const options = { method, body: JSON.stringify(body), headers: { "Content-Type": "application/json" } };
  if (key !== null) options.headers["Idempotency-Key"] = key;
  const end = Date.now() + REPEAT_FOR_MS;
  byId("waiting").hidden = ++sendsWaiting === 0;
  try {
    for (;;) {
      try {
        return answerOf(await callWithToken(path, options));
      } catch (error) {
        const isTemporary = [NO_ANSWER, 429, 502, 503, 504].includes(error.status);
        if (!isTemporary || key === null || Date.now() > end) throw error;
      }
      await new Promise((resolve) => setTimeout(resolve, REPEAT_DELAY_MS));
    }
  } finally {
    byId("waiting").hidden = --sendsWaiting === 0;
  }
}

// A node has a new token after each start. A reload would get it too, but would interrupt the user.
async function callWithToken(path, options) {
  const sent = token;
  const answer = await call(path, { ...options, headers: { ...options.headers, "X-Page-Token": sent } });
  if (answer.response.status !== 403) return answer;
  const page = new DOMParser().parseFromString((await call("/")).text, "text/html");
  token = page.querySelector("meta[name=server]")?.dataset.token ?? token;
  return token === sent ? answer : callWithToken(path, options);
}

async function call(path, options = {}) {
  try {
    const signal = AbortSignal.timeout(limitMs(ANSWER_TIMEOUT_MS, 24));
    const response = await fetch(urlOf(path), { ...options, signal });
    return { response, text: await response.text() };
  } catch (cause) {
    throw Object.assign(new Error("The node does not answer.", { cause }), { status: NO_ANSWER });
  }
}

function answerOf({ response, text }) {
  const { ok, status, headers } = response;
  if (ok) return JSON.parse(text, exactly);
  const body = headers.get("Content-Type")?.includes("json") ? JSON.parse(text) : null;
  // Only a node knows whether an earlier attempt has had an effect. A proxy may send JSON too.
  const isOfNode = body?.v !== undefined && typeof body.error === "string";
  const { error, code } = isOfNode ? body : { error: `The server answers with status ${status}.` };
  const isRefusal = isOfNode && [400, 403, 409, 413].includes(status) && code !== "outcome_unknown";
  throw Object.assign(new Error(error), { status, isRefusal });
}

// Adds a list of the changes that are not saved yet to a section, and returns the function that adds a
// change. They are sent in order, and one that fails stops those behind it, which may depend on it.
// A change is any JSON value, and `kind` has these functions for it:
// `describe` returns its text, `request` its method, path and body, and `done` is told that it is
// saved. `refused` gets the error too, and returns whether the change can leave the list.
export function addOutbox(section, key, kind) {
  const list = element("ul", { className: "outbox" });
  list.setAttribute("aria-live", "polite");
  section.append(list);
  shownKeys.add(key);
  let entries = [];
  let sending = null;
  const save = () => remember(key, entries.length ? JSON.stringify(entries.map(({ change, id, since }) => ({ change, id, since }))) : "");
  const remove = (entry) => {
    entries = entries.filter((other) => other !== entry);
    entry.item.remove();
    save();
  };
  const showEntry = (entry, state, buttons = {}) => entry.item.replaceChildren(
    element("div", { className: "wide" }, element("bdi", {}, kind.describe(entry.change))),
    element("div", { className: "row" }, element("span", { className: "quiet wide" }, state),
      ...Object.entries(buttons).map(([title, act]) => element("button", { onclick: () => act(entry) }, title))));
  const resend = (entry) => {
    const isKeyKnown = Date.now() - entry.since < KEY_TRUSTED_MS;
    if (isKeyKnown || confirm("This change is old. If it was saved before, it is now saved twice. Send it?")) queue(entry);
  };
  const hold = (entry, state) => showEntry(entry, state, { "Send again": resend, Discard: remove });
  const add = (change, id, since) => {
    const entry = { change, id, since, item: element("li"), isQueued: false };
    entries.push(entry);
    list.append(entry.item);
    return entry;
  };
  function queue(entry) {
    entry.isQueued = true;
    showEntry(entry, "Waiting for an earlier change.", { Cancel: remove });
    save();
    sendNext();
  }
  async function sendNext() {
    const entry = entries.find((one) => one.isQueued);
    if (sending || !entry) return;
    sending = entry;
    showEntry(entry, "Waiting for the cluster.");
    try {
      await send(...kind.request(entry.change), entry.id);
      remove(entry);
      kind.done(entry.change);
    } catch (error) {
      for (const later of entries.filter((one) => one.isQueued && one !== entry)) {
        later.isQueued = false;
        hold(later, "Stopped, because an earlier change has failed.");
      }
      if (!error.isRefusal) hold(entry, `This may or may not have been saved: ${error.message}`);
      else if (kind.refused(entry.change, error)) remove(entry);
      else {
        // The cluster would answer the old key with the same refusal.
        entry.id = crypto.randomUUID();
        entry.since = Date.now();
        hold(entry, `Not saved: ${error.message}`);
        save();
      }
    }
    entry.isQueued = false;
    sending = null;
    sendNext();
  }
  // Any link can put changes into the address, so only the user may send those.
  try {
    for (const { change, id, since } of JSON.parse(recall(key) || "[]")) {
      hold(add(change, id, since), "This may not have been saved.");
    }
  } catch {
    entries.forEach(remove);
  }
  return (change) => queue(add(change, crypto.randomUUID(), Date.now()));
}

// An integer above 2^53 becomes a BigInt, because a number would be rounded.
function exactly(_, value, context) {
  const isRounded = Number.isInteger(value) && !Number.isSafeInteger(value);
  return isRounded && /^-?\d+$/.test(context?.source) ? BigInt(context.source) : value;
}

// Adds a search and buttons for paging to a section. `load(query)` reads and shows one page, and
// returns `{ last, more }`: its last name, and whether further ones follow. Returns the function that
// loads the current page.
export function addPaging(section, load) {
  const starts = [""]; // The name after which each page begins, up to the current one.
  let last = "";
  const search = element("input", { type: "search", placeholder: "Name begins with", size: 16 });
  search.setAttribute("aria-label", "Search: the name begins with");
  keep(search, `search-${section.getAttribute("aria-labelledby")}`);
  const [back, forward] = ["Previous", "Next"].map((title) => element("button", { disabled: true }, title));
  // One request at a time, so that an old answer cannot replace a newer one.
  let loading = Promise.resolve();
  const show = () => (loading = loading.catch(() => {}).then(async () => {
    const query = new URLSearchParams({ read: "stale", limit: ROWS_SHOWN, prefix: search.value, after: starts.at(-1) });
    const page = await load(query);
    last = page.last;
    [back.disabled, forward.disabled] = [starts.length === 1, !page.more];
  }));
  const turn = (change) => () => {
    change();
    back.disabled = forward.disabled = true;
    show().catch(() => {});
  };
  search.oninput = turn(() => starts.splice(1));
  back.onclick = turn(() => starts.pop());
  forward.onclick = turn(() => starts.push(last));
  section.append(element("div", { className: "row" }, search, back, forward));
  return show;
}

// Gives each cell the title of its column. A phone shows the cells of a row below each other.
export function withTitles(row, table) {
  const titles = table.tHead.rows[0].cells;
  for (const cell of row.cells) cell.dataset.title = titles[cell.cellIndex].textContent;
  return row;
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

let knownFaults = {};

// Says what has happened to nodes that do not answer, such as `{ 2: "killed" }`. The page then shows
// that, instead of its guesses.
export function explainFaults(faults) {
  knownFaults = faults;
}

// The connection to this node, and the way to another one. This is the only stream of the page, because
// all windows of a browser share six connections to a server.

let stream = null;
let lastEvent = Date.now();
let lastState = null;
let lastStateAt = null;
const pages = new Map(); // The last known address of the page of each node.
let lostSince = null; // Since when the stream delivers nothing.
let outvotedSince = null; // Since when this node has no quorum, although enough others answer the page.
let isProbing = false;
let typedAt = 0;
let leftAt = null;

function connect() {
  stream?.close();
  lastEvent = Date.now();
  stream = new EventSource(urlOf("/v1/status?follow"));
  // The timer below reconnects.
  stream.onerror = () => stream.close();
  stream.onmessage = (event) => {
    lastEvent = lastStateAt = Date.now();
    lostSince = null;
    document.body.classList.remove("old");
    const state = JSON.parse(event.data);
    for (const one of state.nodes) if (one.http) pages.set(one.node, one.http);
    show(state);
    warn(hasQuorum(state) ? "" : "No quorum: changes cannot be saved, and what this page shows may be old.");
    lastState = state;
    for (const listener of listeners) listener(state);
  };
}

setInterval(async () => {
  if (document.hidden) return;
  // Before its first event, the node connects to peers whose distance the page does not know.
  const isStarting = lastState === null && stream.readyState === EventSource.OPEN;
  const limit = limitMs(isStarting ? ANSWER_TIMEOUT_MS : LOST_AFTER_MS, 8);
  const isLost = stream.readyState === EventSource.CLOSED || Date.now() - lastEvent > limit;
  if (isLost) {
    lostSince ??= Date.now();
    showAge();
    warn(`Node ${lastState?.node ?? me} does not answer. Looking for another node.`);
  }
  if (isProbing) return;
  isProbing = true;
  await (isLost ? findNode() : checkIsolation());
  isProbing = false;
}, 500);

// Greys the page, and says how old its data is. No node is shown as leading or working any more.
function showAge() {
  document.body.classList.add("old");
  if (lastState === null) return setText(byId("leader"), "No data");
  const nodes = lastState.nodes.map((one) => ({ ...one, state: "unknown", links: {} }));
  show({ ...lastState, leader: null, suspects: {}, findings: [], survives: undefined, nodes, headline: `No data for ${secondsSince(lastStateAt)} s` });
}

const secondsSince = (time) => Math.floor((Date.now() - time) / 1000);

// Changes only a text that differs, so that it can be selected and is read aloud once.
function setText(target, text) {
  if (target.textContent !== text) target.textContent = text;
}

// A browser allows few connections to a server, so hidden pages have none.
document.addEventListener("visibilitychange", () => {
  stream.close();
  lostSince = outvotedSince = null;
  if (!document.hidden) connect();
});

function warn(text) {
  setText(byId("warning"), text);
  byId("warning").hidden = !text;
}

const reachOf = (state) => state.nodes.find((one) => one.node === state.node)?.reach ?? {};

// Whether the node that has sent this state reaches enough others to save a change.
export function hasQuorum(state) {
  const { reached, needed } = reachOf(state);
  return !(reached < needed);
}

// A browser does not show the answer of another node to this page, but reports whether there is one.
async function probe(url) {
  const signal = AbortSignal.timeout(limitMs(PROBE_TIMEOUT_MS, 5));
  const answer = await fetch(`${url}/livez`, { mode: "no-cors", cache: "no-store", signal });
  // A proxy also answers if all nodes are down.
  if (answer.status >= 500) throw new Error("no node works");
  return url;
}

const otherPages = () => [...pages].filter(([other, url]) => other !== me && url !== base).map(([, url]) => url);

// Connects to this node again if it answers. Continues at another one if it does not, or if it has
// delivered no state for long, as during a slow start.
async function findNode() {
  const isAlive = await probe(base).catch(() => null);
  if (lostSince === null || document.hidden) return;
  if (isAlive) connect();
  if (isAlive && Date.now() - lostSince < limitMs(ANSWER_TIMEOUT_MS, 24)) return;
  const found = await Promise.any(otherPages().map(probe)).catch(() => null);
  if (found && lostSince !== null) leave(found);
}

// A node without a quorum has failed only if the others can have one without it. Nodes that have just
// returned answer the page before they reach this node, so that has to last.
async function checkIsolation() {
  const isCutOff = () => lastState !== null && !hasQuorum(lastState);
  const probes = isCutOff() ? await Promise.allSettled(otherPages().map(probe)) : [];
  const found = probes.flatMap((one) => one.value ?? []);
  if (!isCutOff() || found.length < reachOf(lastState).needed) outvotedSince = null;
  else if (Date.now() - (outvotedSince ??= Date.now()) > limitMs(CUT_OFF_MS, 10)) leave(found[0]);
}

// Keys that are pressed while the other page loads would be lost, so this waits for a pause.
function leave(url) {
  const isUnderWay = leftAt !== null && Date.now() - leftAt < limitMs(ANSWER_TIMEOUT_MS, 24);
  if (isUnderWay || Date.now() - typedAt < TYPING_PAUSE_MS) return;
  leftAt = Date.now();
  const carried = new URLSearchParams(memory);
  const field = document.activeElement;
  if (keptFields.has(field)) carried.set("focus", `${keptFields.get(field)} ${field.selectionStart} ${field.selectionEnd}`);
  clearTimeout(addressTimer);
  location.replace(`${url}/#${carried}`);
}

// The address to which the page is moving lacks this input.
for (const name of ["input", "submit"]) {
  document.addEventListener(name, () => {
    typedAt = Date.now();
    if (leftAt !== null) window.stop();
    leftAt = null;
  }, { capture: true });
}

// The picture of the cluster.

const leaders = []; // Each leader of the last minute, and since when.
const rows = new Map();

function showFindings(findings, survives) {
  const failures = `${survives} further ${survives === 1 ? "failure" : "failures"}`;
  setText(byId("survives"), survives === undefined ? "" : `survives ${failures}`);
  const lines = findings.map(({ node, text }) => (node === null ? text : `node ${node}: ${text}`));
  byId("findings").hidden = lines.length === 0;
  if (lines.join("") !== byId("findings").textContent) {
    byId("findings").replaceChildren(...lines.map((line) => element("li", {}, line)));
  }
}

// Says why a node does not answer, unless a finding has said it.
function showReasons(nodes, findings) {
  const isNew = ({ node, why }) => why && !findings.some((one) => one.node === node && one.text === why);
  setText(byId("reasons"), nodes.filter(isNew).map((one) => `Node ${one.node}: ${one.why}.`).join(" "));
}

// A node that is "cut off" has answered, so it runs. Its peers may be the ones that have failed.
function explained(one) {
  if (one.state === "cut off") return { ...one, state: knownFaults[one.node] ?? "no quorum" };
  return one.state === "down" && knownFaults[one.node] ? { ...one, state: knownFaults[one.node], why: null } : one;
}

function show(state) {
  // Behind a proxy, a node of an earlier release may answer. It sends no findings.
  const { leader, suspects, headline, failovers, survives } = state;
  const nodes = state.nodes.map(explained);
  const causes = Object.entries(knownFaults).map(([broken, fault]) => ({ node: Number(broken), text: `was ${fault}` }));
  const findings = [...causes, ...(state.findings ?? []).filter((one) => !knownFaults[one.node])];
  // Screen readers read each change of the health, but not of the load.
  const [up, leads, ...load] = headline.split(", ");
  setText(byId("leader"), leads ? `${up}, ${leads}` : up);
  setText(byId("load"), load.join(", "));
  const isHealthy = findings.every((one) => one.severity === "warning") && nodes.every((one) => one.up);
  byId("leader").className = isHealthy && nodes.some((one) => one.state === "leads") ? "" : "alarm";
  showFindings(findings, leader === null ? undefined : survives);
  showRing(leader, nodes);
  showNodes(leader, nodes, suspects);
  showReasons(nodes, findings);
  showLeaders(leader);
  const lines = failovers.slice(-CHANGES_SHOWN).reverse().map(describe);
  if (lines.join("") !== byId("changes").textContent) {
    byId("changes").replaceChildren(...lines.map((line) => element("li", {}, line)));
  }
}

function describe({ at_ms, text }) {
  return `${new Date(at_ms).toLocaleTimeString()} ${text}`;
}

// The slots of a founded or restored cluster begin at the date in microseconds. Their 16 digits
// do not fit into the table, and only the last ones differ between nodes.
function shortSlot(slot) {
  const text = slot.toLocaleString("en");
  return slot < 1e12 ? text : `…${text.slice(-7)}`;
}

function showNodes(leader, nodes, suspects) {
  const last = Math.max(...nodes.map((one) => one.chosen ?? 0));
  for (const one of nodes) {
    if (!rows.has(one.node)) rows.set(one.node, addRow(one.node));
    const { cells, slots } = rows.get(one.node);
    const applied = one.applied === null ? "" : shortSlot(one.applied);
    const texts = [
      one.state,
      applied && last > one.applied ? `${applied} (${last - one.applied})` : applied,
      one.gaps ? `${one.gaps} missing` : "",
      one.node === leader ? "" : milliseconds(one.links[leader]?.rtt_us),
      milliseconds(one.write_us),
      (suspects[one.node] ?? []).join(", "),
    ];
    for (const [index, text] of texts.entries()) setText(cells[index], text);
    for (const [index, cell] of slots.entries()) {
      const slot = last - SLOTS_SHOWN + 1 + index;
      cell.hidden = slot < 1 || one.chosen === null;
      cell.className = one.applied >= slot ? "applied" : one.chosen >= slot ? "chosen" : "";
    }
  }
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
    element("td", { className: "state" }, state),
    element("td", { className: "number" }, applied),
    element("td", { className: "marks" }, shown, " ", gaps),
    element("td", { className: "number" }, roundTrip),
    element("td", { className: "number" }, write),
    element("td", {}, suspects));
  byId("nodes").append(withTitles(row, byId("nodes").parentElement));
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
    const isDown = !one.up || ["cut off", "stopped", "unknown"].includes(one.state);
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
