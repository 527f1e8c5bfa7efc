// The jobs: how many are in each state, the newest or those that are searched for, and one of them with its steps.
import { useEffect, useRef, useState } from "./lib/hooks.js";
import { signal } from "./lib/signals.js";
import { Act } from "./act.js";
import { listen, queryOf, useAnswer } from "./cluster.js";
import { duration, exact, html, plural, when } from "./html.js";
import { Pages } from "./lists.js";
import { can } from "./token.js";

const jobsMin = 10;
const jobsMax = 100;
const states = ["scheduled", "accepted", "running", "done", "failed", "timed out", "cancelled"];

const isPointedAt = signal(false); // the pointer is over the table

const keyOf = (job) => `${job.pipeline}/${job.id}`;

// AboveJobs keeps its height under that pointer, so that a new banner does not move the table.
export function AboveJobs({ children }) {
  const box = useRef();
  const style = isPointedAt.value ? { height: `${box.current.offsetHeight}px`, overflowY: "clip" } : {};
  return html`<div class="above-jobs" ref=${box} style=${style}>${children}</div>`;
}

// useHeldList keeps the same jobs in their rows while the table is in use, so that a click reaches the job it was aimed at.
function useHeldList(newest, chosen) {
  const shown = useRef();
  const old = shown.current;
  const isInUse = isPointedAt.value || document.querySelector(".jobs .scroll:focus-within") || old?.jobs.some((job) => keyOf(job) === chosen);
  shown.current = newest;
  if (isInUse && old?.jobs.length && old.route === newest.route) {
    const updated = new Map(newest.jobs.map((job) => [keyOf(job), job]));
    shown.current = { ...old, counts: newest.counts, jobs: old.jobs.map((job) => updated.get(keyOf(job)) ?? job), isHeld: true };
  }
  return shown.current;
}

// Jobs leaves counting and searching to the node, which has all jobs.
export function Jobs() {
  const [{ state, id, cursors }, pick] = useState({ state: "", id: "", cursors: [] }); // the cursors lead to the page that is shown
  const setState = (state) => pick((old) => ({ ...old, state, cursors: [] }));
  const setID = (id) => pick((old) => ({ ...old, id, cursors: [] }));
  const turn = (cursors) => pick({ state, id, cursors });
  const [limit, setLimit] = useState(jobsMin);
  const [chosen, choose] = useState("");
  const list = useHeldList(useAnswer(`v1/jobs?${queryOf({ state, id, limit, after: cursors.at(-1) })}`), chosen);
  const shown = useRef(false); // it stays, so that the search field does not vanish while somebody types
  shown.current ||= list?.jobs.length > 0;
  if (!shown.current) return null;
  const counts = list.counts ?? {};
  const all = Object.values(counts).reduce((a, b) => a + b, 0);
  return html`<section aria-label="Jobs" class="jobs">
    <header>
      <h2>Jobs</h2>
      <div role="group" aria-label="State">
        <button aria-pressed=${!state} onClick=${() => setState("")}>all <b>${exact(all)}</b></button>
        ${states.map((s) => html`<button aria-pressed=${state === s} onClick=${() => setState(s)}>
          ${counts[s] ? html`<${State} state=${s} />` : html`<span class="quiet">${s}</span>`} <b>${exact(counts[s] ?? 0)}</b></button>`)}
      </div>
      <input type="search" aria-label="Search jobs by id" placeholder="Search by id" maxlength="256" spellcheck=${false} autocapitalize="off"
        onInput=${(event) => setID(event.target.value.trim())} />
    </header>
    ${list.jobs.length > 0 && html`<${Table} jobs=${list.jobs} chosen=${chosen} choose=${choose} />`}
    <p class="pages quiet">
      ${list.jobs.length ? `${exact(list.jobs.length)} of ${plural(state ? counts[state] ?? 0 : all, "job")} ` : "No job matches. "}
      ${list.more > 0 && limit < jobsMax && html`<button onClick=${() => setLimit(jobsMax)}>Show more</button> `}
      ${limit > jobsMin && html`<button onClick=${() => setLimit(jobsMin)}>Show fewer</button>`}
      <${Pages} cursors=${cursors} next=${list.next} turn=${turn} />
      ${state && !id && [...new Set(list.jobs.map((job) => job.pipeline))].map((name) => html`<${All} pipeline=${name} state=${state} />`)}
      ${list.isHeld && html`<span>The list is held still.</span>`}
    </p>
  </section>`;
}

// verbsOf returns what can be done with a job in a state, as the word on a button and the verb of the API.
function verbsOf(state) {
  if (state === "scheduled") return [["Run", "retry"], ["Cancel", "cancel"]];
  if (state === "accepted" || state === "running") return [["Cancel", "cancel"]];
  return state === "done" ? [] : [["Retry", "retry"]];
}

// All has the buttons that change all jobs of a pipeline that are in a state.
function All({ pipeline, state }) {
  const change = (verb) => (report) => listen(`v1/pipelines/${encodeURIComponent(pipeline)}/jobs/${verb}?${queryOf({ state })}`, "POST", null,
    (now) => report(`${exact(now.changed)} of ${plural(now.of, "job")} ${verb === "retry" ? "retried" : "cancelled"}`));
  return verbsOf(state).map(([word, verb]) => html`<${Act} needs="submit" pipeline=${pipeline} does=${change(verb)}
    sure="${word} all ${state} jobs of ${pipeline} now?">${word} all of ${pipeline}<//>`);
}

export const jobRoute = (pipeline, id, suffix = "") => `v1/jobs/${encodeURIComponent(id)}${suffix}?${queryOf({ pipeline })}`;

const State = ({ state }) => html`<span class="state ${state.replace(" ", "-")}">${state}</span>`;

function Table({ jobs, chosen, choose }) {
  const point = (isOver) => () => { isPointedAt.value = isOver; };
  useEffect(() => point(false), []); // A table that is removed gets no pointerleave.
  return html`<div class="scroll" tabindex="0" role="region" aria-label="Table of jobs" onPointerEnter=${point(true)} onPointerLeave=${point(false)}><table>
    <thead><tr><th class="id">Job</th><th class="outcome">State</th><th>Pipeline</th><th class="figure">Priority</th><th>Accepted</th><th>Due</th>
      <th class="figure">Took</th><th>Role</th><td></td></tr></thead>
    <tbody>${jobs.flatMap((job) => {
      const key = keyOf(job);
      const row = html`<tr key=${key}>
        <td class="id"><button class="link" aria-expanded=${chosen === key} onClick=${() => choose(chosen === key ? "" : key)}>${job.id}</button></td>
        <td class="outcome"><${State} state=${job.state} />${job.partial && " (partial)"}</td>
        <td>${job.pipeline}</td>
        <td class="figure">${job.priority}</td>
        <td>${when(job.accepted_ms)}</td>
        <td>${job.at_ms && when(job.at_ms)}</td>
        <td class="figure">${job.ended_ms ? duration(Math.max(0, job.ended_ms - (job.at_ms ?? job.accepted_ms)) / 1000) : ""}</td>
        <td class="wide">${job.failure?.role ?? [...new Set(job.running?.map((s) => s.role))].join(", ")}</td>
        <td class="act">${verbsOf(job.state).map(([word, verb]) => html` <${Act} needs="submit" pipeline=${job.pipeline} label="${word} ${job.id}"
          method=${verb === "cancel" ? "DELETE" : "POST"} route=${jobRoute(job.pipeline, job.id, verb === "cancel" ? "" : "/retry")}>${word}<//>`)}</td>
      </tr>`;
      if (chosen !== key) return row;
      return [row, html`<tr key="${key} steps"><td colspan="9"><div class="job"><${Job} pipeline=${job.pipeline} id=${job.id} /></div></td></tr>`];
    })}</tbody>
  </table></div>`;
}

// Job shows the steps of a job, and what it was about.
function Job({ pipeline, id }) {
  const job = useAnswer(can("read", pipeline) && jobRoute(pipeline, id));
  if (!can("read", pipeline)) return html`<p class="quiet">With a token for ${pipeline}, this shows the steps, the document and the result.</p>`;
  if (!job) return null;
  return html`<ol class="steps">${job.steps?.map((s) => html`<li><b>${s.role}</b> on ${s.node}, ${s.took_ms} ms</li>`)}</ol>
    <pre tabindex="0">${JSON.stringify(job.doc)}${job.result !== undefined && `\n→ ${JSON.stringify(job.result)}`}</pre>
    ${job.failure && html`<p class="quiet">Failed in ${job.failure.role} on ${job.failure.node}, after ${plural(job.failure.attempts, "attempt")}:</p>
      <${Failure} reason=${job.failure.reason} stderr=${job.failure.stderr} />`}`;
}

// Failure shows the error of a job or a dead letter with its lines, and the program's stderr unless the error has it already.
export function Failure({ reason = "", stderr = "" }) {
  return html`<pre class="failure">${reason.trim()}${!reason.includes(stderr.trim()) && `\n\n${stderr.trim()}`}</pre>`;
}
