// The counters, on the page of a node.
import { addPaging, addSection, element, get, repeat, send } from "/page/0.js";

const INTERVAL_MS = 250;

const section = addSection("Counters");
const body = element("tbody");
const empty = element("p", { className: "quiet" });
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

function row(counter) {
  return element("tr", {}, element("th", { scope: "row", className: "wide" }, counter),
    element("td", { className: "number value" }));
}

// A browser that cannot read large integers exactly has rounded them.
function format(value) {
  return `${typeof value === "number" && !Number.isSafeInteger(value) ? "about " : ""}${value.toLocaleString("en")}`;
}

// Reads the state of this node, which answers even without a leader.
const show = addPaging(section, async (query) => {
  const { counters, more } = await get(`/v1/counters?${query}`);
  const names = counters.map((counter) => counter.name);
  if (names.join("\n") !== [...body.rows].map((shown) => shown.cells[0].textContent).join("\n")) {
    body.replaceChildren(...names.map(row));
  }
  for (const [index, { value }] of counters.entries()) {
    const cell = body.rows[index].cells[1];
    if (cell.textContent !== format(value)) cell.textContent = format(value);
  }
  empty.textContent = names.length ? "" : "No counter was found.";
  return { last: names.at(-1), more };
});

const form = element("form", {}, element("label", { htmlFor: "counter-name" }, "Counter"), name,
  element("button", { className: "main" }, "Add 1"));
form.onsubmit = (event) => {
  event.preventDefault();
  increment(name.value);
};
section.append(element("table", {}, body), empty, form, problem);
repeat(INTERVAL_MS, show);
