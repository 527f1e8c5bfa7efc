// The page of a simulated run: its verdict, its violations, its timeline and the properties that were checked.
import { Axis, chosen, run, seconds, show } from "axis.js";
import { duration, exact, html, plural } from "html.js";
import { render } from "preact.js";
import { Charts, Faults, isMove, Lanes, Leaders } from "rows.js";

function Totals() {
  const { Read, Acked, Lost, Duplicates, Letters } = run.tally;
  const totals = run.outcome
    ? { "Lines read": Read, Lost, Repeated: Duplicates, Changed: run.outcome.changed, Waiting: run.outcome.waiting, "Dead letters": Letters }
    : { "Records read": Read, Acked, Lost, "Written twice": Duplicates, "Dead letters": Letters };
  return html`<dl class="totals">
    ${Object.entries(totals).map(([name, n]) => html`<div><dt>${name}</dt><dd><b class=${name === "Lost" && n ? "bad" : ""}>${exact(n)}</b></dd></div>`)}
  </dl>`;
}

// Finding is a difference from the undisturbed run that the pipeline's own settings allow.
function Finding({ cause, example, remedy, ...counts }) {
  const costs = ["lost", "repeated", "changed", "waiting"].filter((what) => counts[what]).map((what) => `${plural(counts[what], "line")} ${what}`);
  return html`<div class="banner">
    <p>${costs.length > 0 && html`<b>${costs.join(", ")}: </b>`}${cause}</p>
    ${example && html`<code>${example}</code>`}
    <p><b>Remedy:</b> ${remedy}</p>
  </div>`;
}

function Violation() {
  const { text, guarantee, record, path = [], seconds: time } = chosen.value;
  const title = record ? `Path of record ${record}` : "Events before it";
  const choose = (event) => (chosen.value = run.violations[event.target.selectedIndex]);
  function zoom() {
    const moves = record ? path.filter(isMove) : path;
    show(moves[0]?.seconds ?? time, moves.at(-1)?.seconds ?? time, 0.1);
    document.querySelector(".lanes").scrollIntoView({ block: "nearest" });
  }
  return html`<section class="detail violation" aria-label="Violation">
    <header><h2 class="bad">Violation at ${seconds(time)}</h2>
      ${run.violations.length > 1 && html`<select aria-label="Choose a violation" onChange=${choose}>
        ${run.violations.map((v, i) => html`<option>${i + 1} of ${run.violations.length}, at ${seconds(v.seconds)}</option>`)}
      </select>`}
      ${path.length > 0 && html`<button onClick=${zoom}>Show on the timeline</button>`}
    </header>
    <p class="record">${text}</p>
    <p class="guarantee"><b>The guarantee:</b> ${guarantee}</p>
    ${path.length > 0 && html`<h3>${title}</h3><div class="scroll" tabindex="0" role="group" aria-label=${title}><table>
      <tr><th>#</th><th class="figure">time</th><th>node</th><th>event</th></tr>
      ${path.map((e, i) => html`<tr class=${record && !e.record ? "late" : ""}>
        <td>${i + 1}</td><td class="figure">${e.seconds.toFixed(4)} s</td><td>${e.node}</td><td class="wide">${e.text}</td>
      </tr>`)}
    </table></div>`}
  </section>`;
}

function Properties({ name, list }) {
  const result = (p) => (p.violations ? ["failed", plural(p.violations, "violation")] : p.checks ? ["done", "held"] : ["", "not checked"]);
  return html`<div class="scroll" tabindex="0" role="group" aria-label=${name}><table>
    <tr><th>result</th><th>guarantee</th><th class="figure">checked</th><th>rule</th></tr>
    ${list.map((p) => html`<tr><td class="state ${result(p)[0]}">${result(p)[1]}</td><td class="wide">${p.promise}</td>
      <td class="figure">${plural(p.checks, p.unit || "time")}</td><td>${p.rule}</td></tr>`)}
  </table></div>`;
}

function Report() {
  const checked = run.properties.filter((p) => p.checks || p.violations).sort((a, b) => b.violations - a.violations);
  const others = run.properties.filter((p) => !checked.includes(p));
  return html`<header class="top"><h1>weir sim: ${run.scenario}</h1>
      <b class="verdict state ${{ violated: "failed", allowed: "behind" }[run.verdict] ?? "done"}">${run.verdict}</b>
      <p>seed ${run.seed} · ${plural(run.lanes.length, "node")} · ${duration(run.end)}</p>
      <code>${run.command}</code>
    </header>
    <main>
      <section aria-label="Summary"><h2 class="headline">${run.headline}</h2><p>${run.about}</p>${checked.length > 0 && html`<${Totals} />`}
        ${run.unacked?.map((line) => html`<p class="unacked">${line}</p>`)}
        ${run.outcome?.Findings?.map((f) => html`<${Finding} ...${f} />`)}
        ${run.notes?.length > 0 && html`<p class="why">${run.notes.map((note) => html`<span>${note}</span>`)}</p>`}
        ${run.error && html`<h2 class="bad">The simulation failed</h2><pre tabindex="0">${run.error}</pre>`}
      </section>
      ${run.violations.length > 0 && html`<${Violation} />`}
      <${Axis}><${Charts} /><${Faults} /><${Leaders} /><${Lanes} /><//>
      <section class="properties" hidden=${checked.length === 0}><h2>Guarantees</h2><${Properties} name="Checked" list=${checked} />
        ${others.length > 0 && html`<details><summary>${others.length} more did not apply to this run</summary>
          <${Properties} name="Not checked" list=${others} />
        </details>`}
      </section>
    </main>`;
}

render(html`<${Report} />`, document.body);
