// The rooms and their messages, on the page of a node.
import { addOutbox, addSection, element, get, keep, recall, remember, repeat, segment } from "/page/0.js";

const PAGE_SIZE = 50;
const MESSAGES_INTERVAL_MS = 250;
const ROOMS_INTERVAL_MS = 2000;
const NEAR_EDGE_PX = 40;
const RETRY_DELAY_MS = 1000;
const NEW_MESSAGES_MAX = 500;
const AUTHOR_BYTES_MAX = 32;
const SHARED = "http"; // The identity of all callers without a certificate.

const section = addSection("Chat");
const rooms = element("select", { id: "room" });
const newRoom = element("button", { type: "button" }, "New room");
const invite = element("button", { type: "button" }, "Invite");
const members = element("div", { id: "members-of-room", className: "row" });
const messages = element("div", { id: "messages-of-room", className: "messages", tabIndex: 0 });
messages.setAttribute("role", "log");
messages.setAttribute("aria-label", "Messages");
const author = element("input", { id: "author", size: 10, required: true, value: "guest" });
const text = element("textarea", { id: "text", required: true, rows: 2, autocomplete: "off" });
const hint = element("p", { className: "quiet" }, "Without a client certificate, all users of this page share the " +
  `identity ${SHARED}. Each can choose any name, and can use every private room that has ${SHARED} as a member.`);
const problem = element("p", { className: "wide" });
problem.setAttribute("role", "alert");
Object.assign(messages.style, { height: "min(22rem, 55vh)", overflowY: "auto", margin: ".6rem 0" });
Object.assign(text.style, { flex: "1", minWidth: "0" });

let room = recall("room") || "tea";
let retry = null; // The timer of the next attempt to load the room.
let first = 0; // The number of the oldest message shown.
let last = null; // The number of the newest message shown, once the room is loaded.
let oldest = 0; // The number of the oldest message in the room.
let isLoading = false;
let openings = 0;

function line({ seq, author: name, text: said, said_at }) {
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

const path = (name = room) => `/v1/rooms/${segment(name)}/messages`;
const membersPath = (name = room) => `/v1/rooms/${segment(name)}/members`;

// Shows the newest messages of the room.
async function open() {
  openings += 1;
  const opening = openings;
  last = null;
  clearTimeout(retry);
  messages.replaceChildren();
  remember("room", room);
  if (!isUsable(room)) return;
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
}

// Says why, if the page cannot use a room with this name.
function isUsable(name) {
  try {
    return Boolean(path(name));
  } catch (error) {
    problem.textContent = error.message;
    return false;
  }
}

// A stream would take a second of the few connections that a browser allows to a server.
async function showNew() {
  if (last === null) return;
  const [opening, seen] = [openings, last];
  const page = await get(`${path()}?after=${seen}&limit=${NEW_MESSAGES_MAX}&read=stale`);
  // Behind a proxy, a lagging node may have answered. Otherwise the room has begun again.
  const hasRestarted = page.last < seen && (await get(`${path()}?limit=1`)).last < seen;
  if (opening !== openings || seen !== last) return;
  const isDeleted = first <= seen && page.first > seen;
  if (hasRestarted || isDeleted) return open();
  if (page.messages.length === 0) return;
  const isAtEnd = messages.scrollHeight - messages.scrollTop - messages.clientHeight < NEAR_EDGE_PX;
  // The numbers of a room that was empty can begin anywhere.
  if (first > seen) [first, oldest] = [page.messages[0].seq, page.first];
  messages.append(...page.messages.map(line));
  last = page.messages.at(-1).seq;
  if (isAtEnd) messages.scrollTop = messages.scrollHeight;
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
  const listed = (await get("/v1/rooms?read=stale")).rooms;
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
  // Opening the room again shows the denial.
  if (answer.status === 403 && last !== null) open();
  const names = answer.members ?? [];
  invite.disabled = names.length === 0 && (last === null || first <= last);
  if (members.dataset.names === names.join("\n")) return;
  members.dataset.names = names.join("\n");
  members.replaceChildren(...names.map((member) => {
    const button = element("button", { type: "button" }, "Remove ", element("bdi", {}, member));
    Object.assign(button.style, { maxWidth: "100%", overflowWrap: "anywhere" });
    button.onclick = () => {
      const effect = member === SHARED ? "Every user of this page without a certificate loses access to it." : "";
      const question = names.length > 1 ? `Remove ${member} from ${asked}? ${effect}` : `Delete ${asked}? Only an admin can.`;
      if (confirm(question)) submit({ room: asked, member, isRemoval: true });
    };
    return button;
  }));
  const readers = names.includes(SHARED) ? "every user of this page, the other members" : "its members";
  if (names.length > 0) members.prepend(element("span", { className: "quiet" }, `Private room: ${readers} and admins can read it.`));
}

// Messages and changes of members share one outbox. A message that overtook an invitation would be
// in a public room.
function submit(change) {
  problem.textContent = "";
  addChange(change);
}

function describe(change) {
  if (change.member === undefined) return `${change.name} in ${change.room}: ${change.text}`;
  return change.isRemoval ? `Remove ${change.member} from ${change.room}` : `Invite ${change.member} to ${change.room}`;
}

function request(change) {
  if (change.member === undefined) return ["POST", path(change.room), { name: change.name, text: change.text }];
  return [change.isRemoval ? "DELETE" : "POST", membersPath(change.room), { member: change.member }];
}

function enter(name) {
  room = name;
  // The list of the rooms may take long to arrive, and the next message goes to this one.
  if (![...rooms.options].some((option) => option.value === name)) rooms.append(element("option", { value: name }, name));
  rooms.value = name;
  showRooms().catch(() => {});
  members.replaceChildren();
  members.dataset.names = "";
  open().then(showMembers).catch(() => {});
}

const authorProblem = element("span", { role: "alert" });
const form = element("form", {},
  element("label", { htmlFor: "author" }, "Name"), author, authorProblem,
  element("div", { className: "row", style: "flex-basis: 100%" },
    element("label", { htmlFor: "text" }, "Message"), text, element("button", { className: "main" }, "Say")));
form.onsubmit = (event) => {
  event.preventDefault();
  if (text.value.trim() === "" || !isUsable(room)) return;
  submit({ room, name: author.value, text: text.value });
  setDraft("");
};
text.onkeydown = (event) => {
  if (event.key !== "Enter" || event.shiftKey || event.isComposing) return;
  event.preventDefault();
  form.requestSubmit();
};

function setDraft(draft) {
  text.value = draft;
  remember("draft", draft);
}

// The limit is in bytes. `maxLength` counts characters, and would cut a pasted name.
function checkAuthor() {
  const bytes = new TextEncoder().encode(author.value).length;
  const flaw = `This name is too long: it takes ${bytes} of ${AUTHOR_BYTES_MAX} bytes.`;
  author.setCustomValidity(bytes > AUTHOR_BYTES_MAX ? flaw : "");
  authorProblem.textContent = bytes > AUTHOR_BYTES_MAX ? flaw : "";
}

author.oninput = checkAuthor;
keep(text, "draft");
keep(author, "name");
checkAuthor();
messages.onscroll = () => loadOlder().catch(() => {});
addEventListener("hashchange", () => recall("room") && recall("room") !== room && enter(recall("room")));
rooms.onchange = () => enter(rooms.value);
newRoom.onclick = () => {
  const name = prompt("Name of the room");
  if (name) enter(name);
};
invite.onclick = () => {
  const member = prompt(`Name of the member. Admins and all members can use this room. If ${SHARED} is a member, ` +
    "every user of this page can.");
  if (member) submit({ room, member });
};

section.append(element("div", { className: "row" }, element("label", { htmlFor: "room" }, "Room"), rooms, newRoom, invite),
  members, messages, form, problem);
const addChange = addOutbox(section, "unsaved", {
  describe,
  request,
  done: (change) => (change.member === undefined ? showNew() : showMembers()).catch(() => {}),
  // The text of a message returns to its field, unless that would mix it with another one.
  refused(change, error) {
    if (change.member !== undefined || text.value !== "" || change.room !== room) return false;
    setDraft(change.text);
    problem.textContent = error.message;
    return true;
  },
});
section.append(hint);
repeat(MESSAGES_INTERVAL_MS, showNew);
repeat(ROOMS_INTERVAL_MS, showRooms);
repeat(ROOMS_INTERVAL_MS, showMembers);
open();
