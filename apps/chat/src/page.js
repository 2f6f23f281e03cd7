// The rooms and their messages, on the page of a node.
import { addSection, element, get, recall, remember, repeat, send, urlOf } from "/page/0.js";

const PAGE_SIZE = 50;
const ROOMS_INTERVAL_MS = 2000;
const NEAR_EDGE_PX = 40;
const RETRY_DELAY_MS = 1000;

const section = addSection("Chat");
const rooms = element("select", { id: "room" });
const newRoom = element("button", { type: "button" }, "New room");
const invite = element("button", { type: "button" }, "Invite");
const members = element("div", { id: "members-of-room", className: "row" });
const messages = element("div", { id: "messages-of-room", className: "messages", tabIndex: 0 });
messages.setAttribute("role", "log");
messages.setAttribute("aria-label", "Messages");
const author = element("input", { id: "author", size: 10, required: true, maxLength: 32 });
const text = element("input", { id: "text", required: true, autocomplete: "off" });
const problem = element("p", { className: "wide" });
problem.setAttribute("role", "alert");
Object.assign(messages.style, { height: "min(22rem, 55vh)", overflowY: "auto", margin: ".6rem 0" });
Object.assign(text.style, { flex: "1", minWidth: "0" });

let room = recall("room") || "tea";
let stream = null;
let retry = null; // The timer of the next attempt to load or follow the room.
let first = 0; // The number of the oldest message shown.
let last = null; // The number of the newest message shown, once the room is loaded.
let oldest = 0; // The number of the oldest message in the room.
let isLoading = false;
let openings = 0;

function line({ seq, author: name, text: said, said_at, gone }) {
  if (gone) return element("p", { className: "quiet" }, `Messages ${gone.first} to ${gone.last} were deleted.`);
  const date = new Date(said_at);
  const when = date.toDateString() === new Date().toDateString() ? date.toLocaleTimeString() : date.toLocaleString();
  const time = element("time", { dateTime: said_at, className: "quiet" }, when);
  // With `bdi`, direction characters in a name or a text do not reorder the rest of the line.
  const shown = element("p", { className: "wide" }, time, " ", element("b", {}, element("bdi", {}, name)), " ",
    element("bdi", {}, said));
  shown.dataset.seq = seq;
  shown.style.margin = ".3rem 0";
  return shown;
}

const path = () => `/v1/rooms/${encodeURIComponent(room)}/messages`;
const membersPath = () => `/v1/rooms/${encodeURIComponent(room)}/members`;

// Shows the newest messages of the room, and then each new one.
async function open() {
  openings += 1;
  const opening = openings;
  last = null;
  stream?.close();
  clearTimeout(retry);
  messages.replaceChildren();
  remember("room", room);
  const page = await get(`${path()}?limit=${PAGE_SIZE}&read=stale`).catch((error) => error);
  if (opening !== openings) return;
  if (page instanceof Error) {
    problem.textContent = page.message;
    if (page.status !== 400) retry = setTimeout(open, RETRY_DELAY_MS);
    return;
  }
  problem.textContent = "";
  messages.append(...page.messages.map(line));
  messages.scrollTop = messages.scrollHeight;
  first = page.messages[0]?.seq ?? page.last + 1;
  oldest = page.first;
  last = page.last;
  follow();
}

// Replaces the stream of new messages. A browser allows few connections to a server, so hidden pages
// have none.
function follow() {
  stream?.close();
  clearTimeout(retry);
  if (document.hidden) return;
  stream = new EventSource(urlOf(`${path()}?follow&after=${last}`));
  stream.onmessage = (event) => {
    last = Number(event.lastEventId);
    const isAtEnd = messages.scrollHeight - messages.scrollTop - messages.clientHeight < NEAR_EDGE_PX;
    messages.append(line(JSON.parse(event.data)));
    if (isAtEnd) messages.scrollTop = messages.scrollHeight;
  };
  // The browser does not reconnect by itself after a refusal.
  stream.onerror = () => {
    stream.close();
    retry = setTimeout(follow, RETRY_DELAY_MS);
  };
}

async function loadOlder() {
  if (isLoading || last === null || messages.scrollTop > NEAR_EDGE_PX || first <= Math.max(1, oldest)) return;
  isLoading = true;
  try {
    const opening = openings;
    const page = await get(`${path()}?limit=${PAGE_SIZE}&before=${first}`);
    if (opening === openings && page.messages.length > 0) {
      const height = messages.scrollHeight;
      messages.prepend(...page.messages.map(line));
      messages.scrollTop += messages.scrollHeight - height;
      first = page.messages[0].seq;
    }
  } finally {
    isLoading = false;
  }
}

async function showRooms() {
  const [opening, seen] = [openings, last];
  const listed = (await get("/v1/rooms?read=stale")).rooms;
  // A stream does not report a deletion. The list then lacks the room, or has a later first message.
  const isDeleted = first <= seen && (listed.find((one) => one.room === room)?.first ?? Infinity) > seen;
  if (isDeleted && seen !== null && opening === openings) open();
  const known = new Set(listed.map((one) => one.room)).add(room);
  const names = [...known].sort();
  if (names.join("\n") !== [...rooms.options].map((option) => option.value).join("\n")) {
    rooms.replaceChildren(...names.map((name) => element("option", { value: name }, name)));
  }
  rooms.value = room;
}

async function showMembers() {
  const asked = room;
  const answer = await get(`${membersPath()}?read=stale`).catch((error) => error);
  if (asked !== room || (answer instanceof Error && ![400, 403].includes(answer.status))) return;
  // A stream does not show its status. Opening the room again shows the denial.
  if (answer.status === 403 && last !== null) open();
  const names = answer.members ?? [];
  invite.disabled = names.length === 0 && (last === null || first <= last);
  if (members.dataset.names === names.join("\n")) return;
  members.dataset.names = names.join("\n");
  members.replaceChildren(...names.map((member) => {
    const button = element("button", { type: "button" }, "Remove ", element("bdi", {}, member));
    Object.assign(button.style, { maxWidth: "100%", overflowWrap: "anywhere" });
    button.onclick = () => {
      if (names.length > 1 || confirm("Delete the room? Only an admin can.")) changeMember("DELETE", member);
    };
    return button;
  }));
  if (names.length > 0) members.prepend(element("span", { className: "quiet" }, "Private room"));
}

async function changeMember(method, member) {
  problem.textContent = "";
  try {
    await send(method, membersPath(), { member });
  } catch (error) {
    problem.textContent = error.message;
  }
  await showMembers();
}

function enter(name) {
  room = name;
  remember("key", "");
  showRooms().catch(() => {});
  members.replaceChildren();
  members.dataset.names = "";
  open().then(showMembers);
}

// The draft and its key survive a move to another node. The message is then said once, although it is
// sent twice.
const form = element("form", {},
  element("label", { htmlFor: "author" }, "Name"), author,
  element("div", { className: "row", style: "flex-basis: 100%" },
    element("label", { htmlFor: "text" }, "Message"), text, element("button", { className: "main" }, "Say")));
form.onsubmit = async (event) => {
  event.preventDefault();
  problem.textContent = "";
  const key = recall("key") || crypto.randomUUID();
  remember("key", key);
  const said = text.value;
  try {
    await send("POST", path(), { name: author.value, text: said }, key);
  } catch (error) {
    problem.textContent = error.message;
    return;
  }
  if (text.value === said) {
    text.value = "";
    remember("draft", "");
    remember("key", "");
  }
};
text.oninput = () => {
  remember("draft", text.value);
  remember("key", "");
};
author.oninput = () => {
  remember("name", author.value);
  remember("key", "");
};
text.value = recall("draft");
author.value = recall("name") || "guest";
messages.onscroll = () => loadOlder().catch(() => {});
document.addEventListener("visibilitychange", () => last !== null && follow());
rooms.onchange = () => enter(rooms.value);
newRoom.onclick = () => {
  const name = prompt("Name of the room");
  if (name) enter(name);
};
invite.onclick = () => {
  const member = prompt("Name of the member. Only members can use this room.");
  if (member) changeMember("POST", member);
};

section.append(element("div", { className: "row" }, element("label", { htmlFor: "room" }, "Room"), rooms, newRoom, invite),
  members, messages, form, problem);
repeat(ROOMS_INTERVAL_MS, showRooms);
repeat(ROOMS_INTERVAL_MS, showMembers);
open();
