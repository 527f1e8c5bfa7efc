// The page: what is where. A component that reads a signal is drawn again when the signal changes.
import { render } from "./lib/preact.js";
import { Act, Said } from "./act.js";
import { leader, silent, status, useAnswer, watch } from "./cluster.js";
import { Versions } from "./code.js";
import { Events, hear } from "./events.js";
import { keepFocus } from "./focus.js";
import { chosen, Graph } from "./graph.js";
import { html, perSecond, plural } from "./html.js";
import { AboveJobs, Jobs } from "./jobs.js";
import { farBehind, Lags, Watermarks } from "./lag.js";
import { Missing, Nodes } from "./nodes.js";
import { FormerRoles, Role } from "./role.js";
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
      <${AboveJobs}>
        ${silent.value && html`<${Silence} last=${st} />`}
        ${st && !st.quorum && !isDrained(st) && html`<p class="banner" role="alert"><b>No quorum:</b> ${st.voters_there.length} of ${st.voters.length} voters are reachable.
          Shared taps with a standby pause, and nothing can be changed until a majority is back.</p>`}
        ${st && html`<${Missing} /><${Pipelines} />`}
      <//>
      ${st && html`<${Jobs} /><${Time} /><div class="columns"><${Nodes} /><${Events} /></div>`}
      <${Said} />
    </main>`;
}

// isDrained reports whether the page's node has stopped after a drain.
const isDrained = (last) => silent.value !== "" && last?.nodes.some((n) => n.id === last.node && n.state === "draining");

// Silence explains why the node does not respond: its run has ended, it was drained, or something is wrong.
function Silence({ last }) {
  const pipelines = last?.pipelines ?? [];
  const hasEnded = pipelines.length > 0 && pipelines.every((p) => p.state === "finished" || p.state === "failed");
  const banner = (title, text) => html`<p class="banner" role="alert"><b>${title}.</b> ${text}</p>`;
  const outcome = pipelines.some((p) => p.state === "failed") ? "failed" : "finished";
  if (hasEnded) return banner(`The run has ${outcome}`, "Its node has stopped, and these are its last figures.");
  if (isDrained(last)) return banner(`Node ${last.node} was drained`, "These are its last figures.");
  return banner("This node does not respond", `The page retries every second. (${silent.value})`);
}

function Pipelines() {
  const why = useAnswer("v1/why", whyEveryMS);
  // A diagnosis may be older than the end of its pipeline or node.
  const isCurrent = (p, limit) => !silent.value && p.state !== "finished" && (p.state === "failed") === (limit.cause === "failed");
  const limitsOf = (p) => why?.limits.filter((l) => l.pipeline === p.name && l.cause !== "none" && isCurrent(p, l)) ?? [];
  const { pipelines } = status.value;
  if (!pipelines.length) return html`<p>There is no pipeline yet: <code>weir apply FILE</code> creates one.</p>`;
  return html`${pipelines.length > 1 && html`<section aria-label="All pipelines"><h2>All pipelines</h2><${Totals} pipelines=${pipelines} /></section>`}
    ${pipelines.map((p) => html`<${Pipeline} key=${p.name} pipeline=${p} limits=${limitsOf(p)} />`)}`;
}

function Pipeline({ pipeline: p, limits }) {
  const paused = p.paused?.includes(p.name);
  const [owner, role] = chosen.value.split("/");
  return html`<section aria-label="Pipeline ${p.name}">
    <header>
      <h2>${p.name}</h2>
      <span class="state ${p.state} ${farBehind(p) && p.state === "running" ? "behind" : ""}">
        ${p.state}${p.finishing_records > 0 && `, finishing ${plural(p.finishing_records, "record")}`}${farBehind(p) && ", far behind"}
      </span>
      <span>${perSecond(p, p.lines_in_per_s)} in, ${perSecond(p, p.lines_out_per_s)} out</span>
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
    ${owner === p.name && p.roles.includes(role) && html`<${Role} key=${role} pipeline=${p} role=${role} />`}
    <${FormerRoles} pipeline=${p} />
    ${p.shards?.filter((s) => owner === p.name && s.role === role && s.owner).map((s) =>
      html`<p class="quiet">${s.partition} is on ${s.owner}${s.backup && `, with a copy on ${s.backup}`}</p>`)}
  </section>`;
}

render(html`<${Page} />`, document.body);
keepFocus();
keep();
watch();
hear();
