// The locks, their holders and their queues, on the page of a node.
import { addPaging, addSection, element, get, hasQuorum, onStatus, repeat, segment, withTitles } from "/page/0.js";

const INTERVAL_MS = 500;
const QUEUES_SHOWN = 10;

const section = addSection("Locks");
const body = element("tbody");
const head = ["Lock", "Mode", "Held by", "For", "Left", "Token", "Waiting"].map((title) => element("th", {}, title));
const table = element("table", { className: "titled" }, element("thead", {}, element("tr", {}, ...head)), body);
const scroll = element("div", { className: "scroll", tabIndex: 0 }, table);
scroll.setAttribute("role", "region");
scroll.setAttribute("aria-label", "Locks");
const empty = element("p", { className: "quiet" }, "No held lock was found.");
const hint = element("p", { className: "quiet wide" }, "This page only shows locks. To take one, run ",
  element("code", {}, "lock run NAME COMMAND"), ", or send ", element("code", {}, "POST /v1/locks/NAME"), ".");

// The time of a lock stands still without a leader, but a node answers with that of its own clock.
let hasLeader = true;
onStatus((state) => (hasLeader = hasQuorum(state) && state.nodes.some((one) => one.state === "leads")));

function nameOf({ identity, client }) {
  const where = client.host ? ` on ${client.host}` : "";
  const what = client.command ? `: ${client.command}` : "";
  return `${identity}${where}${what}`;
}

function row(lock, queue) {
  const { name, mode, holders, holding, waiting, last } = lock;
  const unseen = holding - holders.length;
  const names = holders.map((holder) => element("div", {}, nameOf(holder)));
  if (unseen > 0) names.push(element("div", {}, `and ${unseen} more`));
  const time = (ms) => (hasLeader ? `${Math.floor(ms / 1000)} s` : "paused");
  const seconds = (field) => (holders.length ? time(holders[0][field]) : "");
  const places = queue.map((waiter) => element("div", {}, `${waiter.place}. ${nameOf(waiter)}`));
  return withTitles(element("tr", {},
    element("th", { scope: "row", className: "wide" }, name),
    element("td", {}, mode),
    element("td", { className: "wide" }, ...names),
    element("td", {}, seconds("held_ms")),
    element("td", {}, seconds("left_ms")),
    element("td", { className: "wide" }, `${last}`),
    element("td", { className: "wide" }, ...(places.length ? places : [waiting ? `${waiting}` : ""])),
  ), table);
}

const show = addPaging(section, async (query) => {
  const { locks, more } = await get(`/v1/locks?${query}`);
  const crowded = locks.filter((lock) => lock.waiting > 0).slice(0, QUEUES_SHOWN);
  const queueOf = async ({ name }) => [name, (await get(`/v1/locks/${segment(name)}/queue?read=stale`)).queue];
  // A lock whose queue cannot be read shows its length.
  const queues = new Map(await Promise.all(crowded.map((lock) => queueOf(lock).catch(() => [lock.name, []]))));
  const latest = element("tbody", {}, ...locks.map((lock) => row(lock, queues.get(lock.name) ?? [])));
  // An unchanged table stays, so that text can be selected and read aloud.
  if (latest.innerHTML !== body.innerHTML) body.replaceChildren(...latest.children);
  scroll.hidden = locks.length === 0;
  empty.hidden = locks.length > 0;
  return { last: locks.at(-1)?.name, more };
});

section.append(scroll, empty, hint);
repeat(INTERVAL_MS, show);
