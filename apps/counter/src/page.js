// The counters, on the page of a node.
import { addOutbox, addPaging, addSection, element, get, keep, repeat, segment } from "/page/0.js";

const INTERVAL_MS = 250;

const section = addSection("Counters");
const body = element("tbody");
const empty = element("p", { className: "quiet" });
const name = element("input", { id: "counter-name", required: true, value: "hits", size: 12 });
const problem = element("p", { className: "wide" });
problem.setAttribute("role", "alert");
keep(name, "counter");

const pathOf = (counter) => `/v1/counters/${segment(counter)}/incr`;

function increment(counter) {
  problem.textContent = "";
  try {
    pathOf(counter);
    addChange(counter);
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
const addChange = addOutbox(section, "increments", {
  describe: (counter) => `Add 1 to ${counter}`,
  request: (counter) => ["POST", pathOf(counter), {}],
  done: () => show().catch(() => {}),
  refused(counter, error) {
    problem.textContent = error.message;
    return true;
  },
});
repeat(INTERVAL_MS, show);
