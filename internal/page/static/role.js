// The details of a role that was chosen in the graph.
import { Act } from "./act.js";
import { lineRate, queryOf, shares, status } from "./cluster.js";
import { versionsOf } from "./code.js";
import { chosen, nodesOf, Shares } from "./graph.js";
import { html, perSecond, plural } from "./html.js";
import { Partitions } from "./lag.js";
import { Letters } from "./letters.js";
import { Log, Records } from "./panels.js";
import { can } from "./token.js";

export function Role({ pipeline, role }) {
  const { name } = pipeline;
  const paused = pipeline.paused?.includes(`${name}/${role}`);
  const edges = status.value.edges.filter((e) => e.pipeline === name && e.from.split(".")[0] === role);
  return html`<section class="detail" aria-label="Role ${role}">
    <header>
      <h3>${role}</h3>
      <${Act} pipeline=${name} route="v1/pipelines/${encodeURIComponent(name)}/${paused ? "resume" : "pause"}?${queryOf({ role })}">
        ${paused ? "Resume role" : "Pause role"}<//>
      <button onClick=${() => { chosen.value = ""; }}>Close</button>
    </header>
    <${Nodes} pipeline=${pipeline} role=${role} versions=${versionsOf(pipeline, role)} />
    <${Partitions} pipeline=${pipeline} role=${role} />
    ${can("read", name)
      ? html`<${Letters} pipeline=${name} role=${role} />
        ${can("read") && html`<${Log} pipeline=${name} role=${role} />`}
        ${edges.map((e) => html`<${Records} key=${`${e.from} ${e.to}`} edge=${e} />`)}`
      : html`<p class="quiet">With a token for ${name}, this also shows dead letters and a sample of the records.</p>`}
  </section>`;
}

// FormerRoles shows the dead letters of roles that the graph no longer has.
export function FormerRoles({ pipeline: { name, roles, dead = [] } }) {
  return dead.filter((d) => !roles.includes(d.role)).map(({ role, letters }) => html`<section key=${role} class="detail" aria-label="Former role ${role}">
    <header><h3>${role}</h3><span>is a former role with ${plural(letters, "dead letter")}${!can("read", name) && ", which a token opens"}</span></header>
    ${can("read", name) && html`<${Letters} pipeline=${name} role=${role} />`}
  </section>`);
}

function Nodes({ pipeline, role, versions }) {
  const nodes = nodesOf(pipeline.name, role);
  if (!nodes.length) return html`<p class="bad">No node serves this role.</p>`;
  return html`<table>
    <thead><tr><th>Node</th>${versions.length > 0 && html`<th>Code</th>`}<th class="figure">Rate</th><th>Busy, blocked</th></tr></thead>
    <tbody>${nodes.map((n) => html`<tr key=${n.id}>
      <td>${n.id}</td>
      ${versions.length > 0 && html`<td><code>${versions.find((v) => v.nodes.includes(n.id))?.version}</code></td>`}
      <td class="figure">${perSecond(pipeline, lineRate(pipeline.name, role, n.id))}</td>
      <td><${Shares} shares=${shares(pipeline.name, role, n.id)} /></td>
    </tr>`)}</tbody>
  </table>`;
}
