// Buttons that change the cluster. They are only there with a token.
import { signal } from "./lib/signals.js";
import { ask } from "./cluster.js";
import { html } from "./html.js";
import { token } from "./token.js";

export const said = signal(""); // why the last action was refused, or what it did

// act carries out an action, and says why where that fails.
export async function act(does) {
  said.value = "";
  try {
    said.value = (await does()) || "";
  } catch (err) {
    said.value = err.message;
  }
}

// Act is a button. With sure, it asks that question first.
export function Act({ route, method = "POST", does = () => ask(route, method).then(() => ""), label, sure, children }) {
  if (!token.value) return null;
  return html`<button aria-label=${label} onClick=${() => (!sure || confirm(sure)) && act(does)}>${children}</button>`;
}

// Said shows what became of the last action.
export function Said() {
  return html`<p class="said" role="status">${said.value && html`${said} <button onClick=${() => { said.value = ""; }}>Close</button>`}</p>`;
}
