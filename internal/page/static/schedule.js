// The schedule of a pipeline: its next run, and how the last ones went.
import { useState } from "./lib/hooks.js";
import { Act } from "./act.js";
import { duration, html, when } from "./html.js";

const runsMin = 3;

export function Schedule({ pipeline: { name, schedule } }) {
  const [all, showAll] = useState(false);
  if (!schedule) return null;
  const { cron, zone, next_ms: next, last_success_ms: success } = schedule;
  const runs = schedule.runs ?? [];
  const left = (next - Date.now()) / 1000;
  return html`<div class="schedule">
    <header>
      <h3>Schedule</h3>
      <span><code>${cron}</code> ${zone}</span>
      ${next && html`<p>Next run <b>${when(next)}</b> your time, ${left > 0 ? `in ${duration(Math.ceil(left))}` : "due"}</p>`}
      <span>${success ? `Last success ${when(success)}` : runs.length ? "No success yet" : "No run yet"}</span>
      ${runs[0]?.state !== "running" && html`<${Act} needs="submit" pipeline=${name} route="v1/pipelines/${encodeURIComponent(name)}/runs">Run now<//>`}
      ${runs.length > runsMin && html`<button onClick=${() => showAll(!all)}>${all ? "Fewer" : "More"} runs</button>`}
    </header>
    ${runs.length > 0 && html`<div class="scroll" tabindex="0" role="region" aria-label="Runs of ${name}"><table>
      <thead><tr><th>Run</th><th>State</th><th>Due</th><th>Started</th><th class="figure">Took</th><td></td></tr></thead>
      <tbody>${(all ? runs : runs.slice(0, runsMin)).map((run) => html`<tr key=${run.number}>
        <td>${run.number}</td>
        <td><span class="state ${run.state}">${run.state}</span></td>
        <td>${run.due_ms ? when(run.due_ms) : "triggered"}</td>
        <td>${when(run.started_ms)}</td>
        <td class="figure">${run.ended_ms && duration(Math.max(0, run.ended_ms - run.started_ms) / 1000)}</td>
        <td class="wide">${[run.job, run.reason].filter(Boolean).join(": ")}</td>
      </tr>`)}</tbody>
    </table></div>`}
  </div>`;
}
