// Panels with the newest lines of a role's log, and with a sample of the records on an edge. They reconnect by themselves.
import { useEffect, useState } from "./lib/hooks.js";
import { follow, listen, patienceMS, poll, queryOf } from "./cluster.js";
import { clock, html, textOf } from "./html.js";

const linesMax = 50;
const recordShown = 300; // characters

export function Log({ pipeline, role }) {
  // Each response repeats lines. Those of a node that has died since are only in the old ones.
  const merge = (old, line) => (old.some((l) => l.time === line.time && l.node === line.node && l.text === line.text) ? old : [...old, line].sort(byTime));
  const load = (_, change) => listen(`v1/logs?${queryOf({ role: `${pipeline}/${role}`, last: linesMax })}`, "GET", AbortSignal.timeout(patienceMS),
    (line) => line.missed || change((old) => merge(old, line)));
  return html`<${Panel} title="Log" load=${load} write=${(l) => `${clock(l.time)} ${l.node} ${l.text}`} />`;
}

const byTime = (a, b) => Date.parse(a.time) - Date.parse(b.time) || a.time.localeCompare(b.time);

export function Records({ edge: { pipeline, from, to } }) {
  const load = (stopped, change) => follow(`v1/peek?${queryOf({ pipeline, from, to })}`, stopped, (record) => change((old) => [...old, record]));
  const write = (r) => (r.missed ? `(${r.missed} more)` : `${r.node} ${textOf(r.body).trimEnd().slice(0, recordShown)}`);
  return html`<${Panel} title="Records to ${to}" load=${load} write=${write} />`;
}

// Panel calls load again and again while it is open. load gets a signal that stops it, and a function that changes the lines.
function Panel({ title, load, write }) {
  const [open, setOpen] = useState(false);
  const [lines, setLines] = useState([]);
  const [problem, setProblem] = useState("");
  useEffect(() => {
    if (!open) return undefined;
    const change = (edit) => {
      setLines((old) => edit(old).slice(-linesMax));
      setProblem("");
    };
    return poll((stopped) => load(stopped, change).then(() => setProblem(""), (err) => setProblem(err.message)));
  }, [open]);
  return html`<details onToggle=${(event) => setOpen(event.target.open)}>
    <summary>${title}</summary>
    <pre tabindex="0" role="region" aria-label=${title}>${lines.map(write).join("\n") || "nothing yet"}</pre>
    ${problem && html`<p class="bad">Reconnecting: ${problem}</p>`}
  </details>`;
}
