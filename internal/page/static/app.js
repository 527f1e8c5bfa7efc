// The page: what is where. A component that reads a signal is drawn again when the signal changes.
import { render } from "./lib/preact.js";
import { Act, Said } from "./act.js";
import { leader, rate, silent, status, useAnswer, watch } from "./cluster.js";
import { Versions } from "./code.js";
import { Events, hear } from "./events.js";
import { keepFocus } from "./focus.js";
import { chosen, Graph } from "./graph.js";
import { count, html, plural } from "./html.js";
import { Jobs } from "./jobs.js";
import { farBehind, Lags, Watermarks } from "./lag.js";
import { Missing, Nodes } from "./nodes.js";
import { Role } from "./role.js";
import { Schedule } from "./schedule.js";
import { Sick } from "./sick.js";
import { keep, Time } from "./time.js";
import { Token } from "./token.js";
import { Totals } from "./totals.js";

const whyEveryMS = 3000; // each node watches itself for the answer

function Page() {
  const st = status.value;
  return html`
    <header class="top">
      <h1>weir</h1>
      ${st && !silent.value && html`<p>${plural(st.nodes.filter((n) => n.state === "alive").length, "node")},
        ${leader.value ? html` <b>${leader.value}</b> leads` : " no leader"},
        ${` ${st.voters_there.length} of ${plural(st.voters.length, "voter")}`}</p>`}
      <${Token} />
    </header>
    <main>
      ${silent.value && html`<${Silence} pipelines=${st?.pipelines ?? []} />`}
      ${st && !st.quorum && html`<p class="banner" role="alert"><b>No quorum:</b> ${st.voters_there.length} of ${st.voters.length} voters are reachable.
        Shared taps with a standby pause, and nothing can be changed until a majority is back.</p>`}
      ${st && html`<${Missing} /><${Pipelines} /><${Jobs} /><${Time} /><div class="columns"><${Nodes} /><${Events} /></div>`}
      <${Said} />
    </main>`;
}

// Silence explains why the node does not respond: its run has ended, or something is wrong.
function Silence({ pipelines }) {
  const hasEnded = pipelines.length > 0 && pipelines.every((p) => p.state === "finished" || p.state === "failed");
  if (!hasEnded) return html`<p class="banner" role="alert"><b>This node does not respond.</b> The page retries every second. (${silent.value})</p>`;
  const outcome = pipelines.some((p) => p.state === "failed") ? "failed" : "finished";
  return html`<p class="banner" role="alert"><b>The run has ${outcome}.</b> Its node has stopped, and these are its last figures.</p>`;
}

function Pipelines() {
  const limits = useAnswer("v1/why", whyEveryMS)?.limits ?? [];
  const { pipelines } = status.value;
  if (!pipelines.length) return html`<p>There is no pipeline yet: <code>weir apply FILE</code> creates one.</p>`;
  return html`${pipelines.length > 1 && html`<section aria-label="All pipelines"><h2>All pipelines</h2><${Totals} pipelines=${pipelines} /></section>`}
    ${pipelines.map((p) => html`<${Pipeline} key=${p.name} pipeline=${p} limits=${limits.filter((l) => l.pipeline === p.name && l.cause !== "none")} />`)}`;
}

function Pipeline({ pipeline: p, limits }) {
  const total = (name) => count(rate((st) => st.pipelines.find((old) => old.name === p.name)?.[name]));
  const paused = p.paused?.includes(p.name);
  const [owner, role] = chosen.value.split("/");
  return html`<section aria-label="Pipeline ${p.name}">
    <header>
      <h2>${p.name}</h2>
      <span class="state ${p.state} ${farBehind(p) && p.state === "running" ? "behind" : ""}">
        ${p.state}${p.finishing_records > 0 && `, finishing ${plural(p.finishing_records, "record")}`}${farBehind(p) && ", far behind"}
      </span>
      <span>${total("records_in")}/s in, ${total("records_out")}/s out</span>
      <${Act} pipeline=${p.name} route="v1/pipelines/${encodeURIComponent(p.name)}/${paused ? "resume" : "pause"}">${paused ? "Resume" : "Pause"}<//>
      <span class="legend"><span class="key">busy</span> <span class="key blocked">blocked</span></span>
    </header>
    <${Totals} pipelines=${[p]} />
    <${Versions} pipeline=${p} />
    <${Schedule} pipeline=${p} />
    <${Lags} pipeline=${p} />
    <${Watermarks} pipeline=${p} />
    ${p.no_copy?.map((text) => html`<p class="reason">${text}</p>`)}
    <${Sick} pipeline=${p} />
    ${p.reason && p.state !== "scheduled" && !limits.length && html`<p class="reason">${p.reason}</p>`}
    ${limits.map((l) => html`<p class="why">${l.text.replace(l.lags ?? "", "")} <span class="quiet">${l.advice}</span></p>`)}
    <${Graph} pipeline=${p} />
    ${owner === p.name && html`<${Role} key=${role} pipeline=${p} role=${role} />`}
    ${p.shards?.filter((s) => owner === p.name && s.role === role && s.owner).map((s) =>
      html`<p class="quiet">${s.partition} is on ${s.owner}${s.backup && `, with a copy on ${s.backup}`}</p>`)}
  </section>`;
}

render(html`<${Page} />`, document.body);
keepFocus();
keep();
watch();
hear();
