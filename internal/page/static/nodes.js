// The table of nodes, and the banners of those that are missing.
import { Act } from "./act.js";
import { leader, rate, status } from "./cluster.js";
import { bytes, html, percent } from "./html.js";
import { Causes } from "./sick.js";
import { can } from "./token.js";

export function Missing() {
  const lasting = status.value.nodes.filter((n) => !n.tags?.includes("weir-ephemeral"));
  const inState = (state) => lasting.filter((n) => n.state === state).map((n) => n.id);
  const [dead, suspect] = [inState("dead"), inState("suspect")];
  const say = (ids, one, many) => (ids.length === 1 ? `Node ${ids[0]} ${one}.` : `Nodes ${ids.join(", ")} ${many}.`);
  return html`
    ${dead.length > 0 && html`<p class="banner" role="alert"><b>${say(dead, "is dead", "are dead")}</b>
      ${` Start ${dead[0]} again, or run `}<code>weir cluster evict ${dead[0]}</code> if it is permanently gone.</p>`}
    ${suspect.length > 0 && html`<p class="banner" role="alert"><b>${say(suspect, "does not respond", "do not respond")}</b> The numbers may be out of date.</p>`}`;
}

export function Nodes() {
  const st = status.value;
  return html`<section aria-label="Nodes">
    <h2>Nodes</h2>
    <div class="scroll" tabindex="0" role="region" aria-label="Table of nodes"><table>
      <thead><tr><th>Node</th><th>State</th><th>Roles</th><th>Vote</th><th class="figure">Buffered</th><th class="figure">Memory</th>
        <th class="figure">CPU</th>${can("admin") && html`<td></td>`}</tr></thead>
      <tbody>${st.nodes.map((n) => html`<tr key=${n.id} class=${n.state}>
        <td><b>${n.id}</b></td>
        <td><span class="state ${n.state}">${n.state}</span><${Causes} pipelines=${st.pipelines} node=${n.id} /></td>
        <td class="roles">${n.roles.map((r) => r.split("/").at(-1)).join(", ")}</td>
        <td>${n.id === leader.value ? "leader" : n.vote_lost ? "lost" : n.voter ? "voter" : ""}</td>
        ${n.state === "dead" || n.state === "left" ? html`<td></td><td></td><td></td>` : html`
          <td class="figure" title="limit: ${bytes(n.memory_bytes)}">${bytes(n.held_bytes)}</td>
          <td class="figure">${bytes(n.rss_bytes)}</td>
          <td class="figure">${percent(rate((old) => old.nodes.find((o) => o.id === n.id)?.cpu_seconds))}</td>`}
        ${can("admin") && html`<td class="act">${n.state === "alive" && html`<${Act} route="v1/nodes/${encodeURIComponent(n.id)}/drain" label="Drain ${n.id}"
          sure="Drain ${n.id}? Its process will exit.">Drain<//>`}</td>`}
      </tr>`)}</tbody>
    </table></div>
  </section>`;
}
