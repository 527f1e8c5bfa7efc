// Buttons that change the cluster, and their results. A button is only there if the token permits its action.
import { signal } from "./lib/signals.js";
import { ask, sleep } from "./cluster.js";
import { html } from "./html.js";
import { can } from "./token.js";

const shownMS = 10000; // how long a result stays, unless the pointer or the focus is on it

const results = signal([]); // one for each recent action: { id, name, text, pending, failed }
let lastID = 0;

const close = (id) => { results.value = results.value.filter((r) => r.id !== id); };

// act carries out an action, and shows its result in place of the earlier ones. does may report progress to its argument.
async function act(name, does) {
  const id = ++lastID;
  const update = (change) => { results.value = results.value.map((r) => (r.id === id ? { ...r, ...change } : r)); };
  results.value = [...results.value.filter((r) => r.pending), { id, name, text: "in progress", pending: true }];
  try {
    await does((text) => update({ text }));
    update({ pending: false });
  } catch (err) {
    update({ text: err.message, pending: false, failed: true });
  }
  do await sleep(shownMS);
  while (document.querySelector(".said:hover, .said:focus-within"));
  close(id);
}

// Act is a button for a token that has the right needs, for the pipeline or else for the cluster. With sure, it asks that
// question first.
export function Act({ needs = "admin", pipeline, route, method = "POST", does, label, sure, children }) {
  if (!can(needs, pipeline)) return null;
  const request = async (report) => report((await ask(route, method)).notes?.join(" ") || "OK");
  const click = (event) => (!sure || confirm(sure)) && act(label ?? event.target.innerText, does ?? request);
  return html`<button aria-label=${label} onClick=${click}>${children}</button>`;
}

// Said shows the results at the bottom of the window, wherever the page is scrolled to.
export function Said() {
  return html`<div class="said" role="status">${results.value.map((r) => html`<div key=${r.id}>
    <p><b class=${r.failed ? "bad" : ""}>${r.name}${r.failed && " failed"}:</b> ${r.text}</p>
    <button onClick=${() => close(r.id)}>Close</button>
  </div>`)}</div>`;
}
