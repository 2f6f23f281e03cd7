// The controls of a demo, on the page of a node.
import { addSection, element, explainFaults, get, onStatus, recall, remember, repeat, send } from "/page/0.js";

const INTERVAL_MS = 250;

const section = addSection("Break the cluster");
const target = element("select", { id: "target" }, element("option", { value: "" }, "the leader"));
const policy = element("button", {}, "Switch the election policy");
const problem = element("p", { className: "wide quiet" }, "The counter must keep rising.");
problem.setAttribute("role", "status");

let results = 0; // The number of the result that was shown last.

async function act(action, node) {
  try {
    problem.textContent = "Waiting for the demo.";
    // A repeat would break a further node.
    await send("POST", "/v1/demo", { action, node: node ? Number(node) : null }, null);
  } catch (error) {
    problem.textContent = error.message;
  }
}

// Another node can continue this page.
target.onchange = () => remember("target", target.value);

const fault = (title, action) => element("button", { onclick: () => act(action, target.value) }, title);
const repair = (title, action) => element("button", { onclick: () => act(action) }, title);
policy.onclick = () => act("policy");

section.append(
  element("div", { className: "row" }, element("label", { htmlFor: "target" }, "Node"), target,
    fault("Kill", "kill"), fault("Pause", "pause"), fault("Cut off", "cut-off")),
  element("p", { className: "row" }, repair("Heal all", "heal"), repair("Restart killed nodes", "restart"), policy),
  problem,
);

onStatus(({ nodes }) => {
  for (const { node } of nodes.slice(target.options.length - 1)) {
    target.append(element("option", { value: `${node}` }, `node ${node}`));
    target.value = recall("target");
  }
});

repeat(INTERVAL_MS, async () => {
  const { full_name, report } = await get("/v1/demo");
  const title = `Election policy: ${full_name} (switch)`;
  if (policy.textContent !== title) policy.textContent = title;
  explainFaults(report.faults);
  if (report.results !== results) problem.textContent = report.result;
  results = report.results;
});
