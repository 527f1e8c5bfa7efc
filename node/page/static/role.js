// The details of a role that was chosen in the graph.
import { useEffect, useState } from "./lib/hooks.js";
import { Act } from "./act.js";
import { listen, rate, shares, status } from "./cluster.js";
import { chosen, nodesOf, Shares } from "./graph.js";
import { clock, count, html, textOf } from "./html.js";
import { Partitions } from "./lag.js";
import { Letters } from "./letters.js";
import { token } from "./token.js";

const linesMax = 50;

export function Role({ pipeline, role }) {
  const name = `${pipeline.name}/${role}`;
  const query = `pipeline=${encodeURIComponent(pipeline.name)}&role=${encodeURIComponent(role)}`;
  const paused = pipeline.paused?.includes(name);
  return html`<section class="detail" aria-label="Role ${role}">
    <header>
      <h3>${role}</h3>
      <${Act} route=${`v1/pipelines/${encodeURIComponent(pipeline.name)}/${paused ? "resume" : "pause"}?role=${encodeURIComponent(role)}`}>
        ${paused ? "Resume role" : "Pause role"}<//>
      <button onClick=${() => { chosen.value = ""; }}>Close</button>
    </header>
    <${Nodes} pipeline=${pipeline.name} role=${role} />
    <${Partitions} pipeline=${pipeline} role=${role} />
    ${token.value
      ? html`<${Letters} key=${`letters ${name}`} query=${query} />
        <${Lines} key=${`logs ${name}`} title="Log" route=${`v1/logs?role=${encodeURIComponent(name)}&last=${linesMax}&follow=true`} write=${logLine} />
        ${status.value.edges.filter((e) => e.pipeline === pipeline.name && e.from.split(".")[0] === role).map((e) => {
          const edge = new URLSearchParams({ pipeline: e.pipeline, from: e.from, to: e.to });
          return html`<${Lines} key=${`${name} ${e.to}`} title="Records to ${e.to}" route=${`v1/peek?${edge}`} write=${record} />`;
        })}`
      : html`<p class="quiet">With a token, this also shows dead letters, the log, and a sample of the records.</p>`}
  </section>`;
}

function Nodes({ pipeline, role }) {
  const find = (st, node) => st.roles?.find((r) => r.pipeline === pipeline && r.role === role && r.node === node);
  const nodes = nodesOf(pipeline, role);
  if (!nodes.length) return html`<p class="bad">No node serves this role.</p>`;
  return html`<table>
    <thead><tr><th>Node</th><th class="figure">Records/s</th><th>Busy, blocked</th></tr></thead>
    <tbody>${nodes.map((n) => html`<tr key=${n.id}>
      <td>${n.id}</td>
      <td class="figure">${count(rate((st) => find(st, n.id)?.records_total))}</td>
      <td><${Shares} shares=${shares(pipeline, role, n.id)} /></td>
    </tr>`)}</tbody>
  </table>`;
}

// Lines shows the newest lines of an answer that goes on, while it is open.
function Lines({ title, route, write }) {
  const [open, setOpen] = useState(false);
  const [lines, setLines] = useState([]);
  useEffect(() => {
    if (!open) return undefined;
    const stop = new AbortController();
    setLines([]);
    const add = (line) => setLines((old) => [...old, line].slice(-linesMax));
    listen(route, "GET", stop.signal, (heard) => add(write(heard))).catch((err) => stop.signal.aborted || add(err.message));
    return () => stop.abort();
  }, [open, route]);
  return html`<details onToggle=${(event) => setOpen(event.target.open)}>
    <summary>${title}</summary>
    <pre tabindex="0" role="region" aria-label=${title}>${lines.join("\n") || "nothing yet"}</pre>
  </details>`;
}

const missed = (n) => `(${n} more)`;

const logLine = (l) => (l.missed ? missed(l.missed) : `${clock(l.time)} ${l.node} ${l.text}`);

function record(r) {
  if (r.missed) return missed(r.missed);
  return `${r.node} ${textOf(r.body).trimEnd().slice(0, 300)}`;
}
