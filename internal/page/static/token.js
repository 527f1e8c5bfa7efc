// The token that allows to act. It is kept until the tab is closed.
import { signal } from "./lib/signals.js";
import { html } from "./html.js";

const place = "weir-token";
export const token = signal(sessionStorage.getItem(place) ?? "");

export const granted = signal(); // what the node says that the token permits: { name, can, pipeline }

const rights = ["read", "submit", "admin"]; // each includes those before it

// can reports whether the token has a right for a pipeline or, without one, for the entire cluster.
export function can(right, pipeline) {
  const { can: highest, pipeline: only } = granted.value ?? {};
  return rights.indexOf(highest) >= rights.indexOf(right) && (!only || only === pipeline);
}

export const authorization = () => (token.value ? { Authorization: `Bearer ${token.value}` } : {});

const problem = signal(""); // why the last token was forgotten

// refused forgets a token that the node does not take, so that the page goes on without it.
export function refused(sent, why) {
  if (!sent || sent !== token.value) return;
  keep("");
  problem.value = why;
}

function keep(value) {
  problem.value = "";
  token.value = value;
  granted.value = undefined;
  if (value) sessionStorage.setItem(place, value);
  else sessionStorage.removeItem(place);
}

// Token asks for a token, or forgets it.
export function Token() {
  if (token.value) {
    const { name, can: right, pipeline } = granted.value ?? {};
    return html`<p>${name && `${name} can ${right}${pipeline ? ` for ${pipeline}` : ""} `}<button onClick=${() => keep("")}>Remove token</button></p>`;
  }
  const submit = (event) => {
    event.preventDefault();
    keep(new FormData(event.target).get("token").trim());
  };
  return html`<details class="token" open=${problem.value !== ""}>
    <summary>Read-only</summary>
    <form onSubmit=${submit}>
      <label for="token">Token</label>
      <input id="token" name="token" type="password" autocomplete="off" required />
      <button>Use</button>
      ${problem.value && html`<p role="alert"><span class="bad">${problem.value}</span></p>`}
      <p>To pause, retry or replay, create a token in a terminal: <code>weir token create NAME --can admin</code></p>
    </form>
  </details>`;
}
