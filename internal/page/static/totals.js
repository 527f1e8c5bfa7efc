// What some pipelines have done since their nodes started.
import { status } from "./cluster.js";
import { bytes, exact, html, plural, sum } from "./html.js";

export function Totals({ pipelines }) {
  const edges = status.value.edges.filter((e) => pipelines.some((p) => p.name === e.pipeline));
  const letters = pipelines.flatMap((p) => p.dead ?? []);
  const [dead, dropped] = [sum(letters, "letters"), sum(edges, "dropped_total")];
  return html`<dl class="totals">
    <${Moved} name="Read" pipelines=${pipelines} end="in" />
    <${Moved} name="Written" pipelines=${pipelines} end="out" />
    <${Total} name="In flight" figure=${plural(sum(edges, "inflight_records"), "record")} note="on all edges" />
    <${Total} name="Dead letters" figure=${exact(dead)} bad=${dead > 0} note=${dead ? `of ${[...new Set(letters.map((l) => l.role))].join(", ")}` : "stored"} />
    <${Total} name="Redelivered" figure=${exact(sum(edges, "redelivered_total"))} note="${plural(sum(pipelines, "duplicates"), "duplicate")} dropped" />
    ${dropped > 0 && html`<${Total} name="Dropped" figure=${exact(dropped)} bad note="by lossy edges" />`}
    ${pipelines.length === 1 && pipelines[0].calls?.map((c) => html`<${Total} key=${c.role} name="Calls of ${c.role}" figure=${exact(c.made)}
      note="${c.repeated_at_most ? "at most " : ""}${exact(c.repeated)} repeated, ${exact(c.remembered)} remembered" />`)}
  </dl>`;
}

// Moved shows what taps have read, or sinks have written. Where records are blocks, their lines come first.
function Moved({ name, pipelines, end }) {
  const [records, lines, size] = ["records", "lines", "bytes"].map((what) => sum(pipelines, `${what}_${end}`));
  const sinceMS = Math.min(...pipelines.map((p) => p[`${end}_since_ms`] ?? Infinity));
  const since = sinceMS < Infinity ? `, counted since ${new Date(sinceMS).toLocaleString()}` : "";
  const unit = pipelines.every((p) => p.reads_files) ? "file" : "record";
  if (lines === records) return html`<${Total} name=${name} figure=${plural(records, unit)} note="${bytes(size)}${since}" />`;
  return html`<${Total} name=${name} figure=${plural(lines, "line")} note="${bytes(size)} in ${plural(records, "record")}${since}" />`;
}

function Total({ name, figure, note, bad }) {
  return html`<div><dt>${name}</dt><dd><b class=${bad ? "bad" : ""}>${figure}</b> ${note}</dd></div>`;
}
