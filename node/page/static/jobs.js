// The newest jobs, and one of them with its steps.
import { useState } from "./lib/hooks.js";
import { Act } from "./act.js";
import { useAnswer } from "./cluster.js";
import { clock, html } from "./html.js";
import { token } from "./token.js";

const jobsMax = 20;
const states = ["accepted", "running", "done", "failed", "timed out", "cancelled"];

export function Jobs() {
  const [state, setState] = useState("");
  const [chosen, choose] = useState("");
  const list = useAnswer(`v1/jobs?limit=${jobsMax}${state && `&state=${encodeURIComponent(state)}`}`);
  if (!list?.jobs?.length && !state) return null;
  return html`<section aria-label="Jobs">
    <h2>Jobs <select aria-label="State" onChange=${(event) => setState(event.target.value)}>
      <option value="">all</option>${states.map((s) => html`<option>${s}</option>`)}
    </select></h2>
    <div class="scroll" tabindex="0" role="region" aria-label="Table of jobs"><table>
      <thead><tr><th>Job</th><th>Pipeline</th><th>State</th><th>Accepted</th><th class="figure">Took</th><th>Failed in</th><td></td></tr></thead>
      <tbody>${list?.jobs.map((job) => {
        const route = `v1/jobs/${encodeURIComponent(job.id)}`, query = `?pipeline=${encodeURIComponent(job.pipeline)}`;
        const key = `${job.pipeline}/${job.id}`;
        return html`<tr key=${key}>
          <td><button class="link" aria-expanded=${chosen === key} onClick=${() => choose(chosen === key ? "" : key)}>${job.id}</button></td>
          <td>${job.pipeline}</td>
          <td><span class="state ${job.state.replace(" ", "-")}">${job.state}</span></td>
          <td>${clock(job.accepted_ms)}</td>
          <td class="figure">${job.ended_ms ? `${job.ended_ms - job.accepted_ms} ms` : ""}</td>
          <td class="wide">${job.failure?.role}</td>
          <td class="act">${!job.ended_ms
            ? html`<${Act} route=${route + query} method="DELETE" label="Cancel ${job.id}">Cancel<//>`
            : job.state !== "done" && html`<${Act} route=${`${route}/retry${query}`} label="Retry ${job.id}">Retry<//>`}</td>
        </tr>
        ${chosen === key && html`<tr><td colspan="7"><${Job} route=${route + query} /></td></tr>`}`;
      })}</tbody>
    </table></div>
  </section>`;
}

// Job shows the steps of a job, and what it was about.
function Job({ route }) {
  const job = useAnswer(token.value && route);
  if (!token.value) return html`<p class="quiet">With a token, this shows the steps, the document and the result.</p>`;
  if (!job) return null;
  return html`<ol class="steps">${job.steps?.map((s) => html`<li><b>${s.role}</b> on ${s.node}, ${s.took_ms} ms</li>`)}</ol>
    <pre tabindex="0">${JSON.stringify(job.doc)}\n→ ${JSON.stringify(job.result ?? job.failure)}</pre>`;
}
