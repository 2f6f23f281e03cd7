// The counters, on the page of a node.
import { addSection, element, get, repeat, send } from "/page/0.js";

const SHOWN_MAX = 50;
const INTERVAL_MS = 250;

const section = addSection("Counters");
const values = new Map();
const body = element("tbody");
const more = element("p", { className: "quiet" });
const name = element("input", { id: "counter-name", required: true, value: "hits", size: 12 });
const problem = element("p", { className: "wide" });
problem.setAttribute("role", "alert");

async function increment(counter) {
  problem.textContent = "";
  try {
    await send("POST", `/v1/counters/${encodeURIComponent(counter)}/incr`);
    await show();
  } catch (error) {
    problem.textContent = error.message;
  }
}

function addRow(counter) {
  const value = element("td", { className: "number value" });
  body.append(element("tr", {}, element("th", { scope: "row", className: "wide" }, counter), value));
  values.set(counter, value);
}

// Reads the state of this node, which answers even without a leader.
async function show() {
  const { counters } = await get("/v1/counters?read=stale");
  for (const { name: counter, value } of counters.slice(0, SHOWN_MAX)) {
    if (!values.has(counter)) addRow(counter);
    values.get(counter).textContent = value.toLocaleString("en");
  }
  more.textContent = counters.length > SHOWN_MAX ? `The first ${SHOWN_MAX} counters are shown.` : "";
}

const form = element("form", {}, element("label", { htmlFor: "counter-name" }, "Counter"), name,
  element("button", { className: "main" }, "Add 1"));
form.onsubmit = (event) => {
  event.preventDefault();
  increment(name.value);
};
section.append(element("table", {}, body), more, form, problem);
repeat(INTERVAL_MS, show);
