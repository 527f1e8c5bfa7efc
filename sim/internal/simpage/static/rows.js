// The rows on the time axis: charts, faults, leaders, and a lane for each node.
import { between, chosen, pointed, run, seconds, shown, visible, x } from "axis.js";
import { useState } from "hooks.js";
import { at, bytes, count, duration, html, plural } from "html.js";

const lanesFull = 40; // With more nodes, those without an incident get thin lanes.
const labelEvery = 50; // One of so many lanes keeps its name anyway.
const [laneHeight, thinHeight] = [22, 2]; // pixels

const stepOf = (t) => Math.min(Math.floor(t / run.step), run.rate.length - 1);
const inView = (values) => values.slice(stepOf(shown.value[0]), stepOf(shown.value[1]) + 1);

// median returns the median of the values above 0, or 1 if there are none.
function median(values) {
  const sorted = values.filter((v) => v > 0).sort((a, b) => a - b);
  return sorted[sorted.length >> 1] ?? 1;
}

// Area draws series as steps. height maps a value to a share of the row.
function Area({ series, height }) {
  const first = stepOf(shown.value[0]);
  const step = (v, i) => `V${(1 - Math.min(height(v), 1)).toFixed(3)}H${x((first + i + 1) * run.step).toFixed(2)}`;
  return html`<svg viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true">
    ${series.map((s) => html`<path class=${s.hue} d="M-1 2${inView(s.values).map(step).join("")}V2" />`)}
  </svg>`;
}

// Reading is the value below the pointer, or else the highest one in view.
function Reading({ values, write }) {
  if (pointed.value === null) return html`up to <b>${write(Math.max(...inView(values)))}</b>`;
  return html`<b>${write(values[stepOf(pointed.value)])}</b>`;
}

// Chart draws series from 0 to their highest value in view, or to the ceiling. With a floor, the scale is logarithmic above that,
// and 0 is a gap.
function Chart({ title, series, write, floor, ceiling = Infinity }) {
  const most = Math.max(...series.flatMap((s) => inView(s.values)));
  const top = Math.min(most, ceiling);
  const scale = (v) => (floor ? Math.log1p(v / floor) : v);
  const height = (v) => (floor && v === 0 ? -1 : (0.78 * scale(v)) / scale(top || 1));
  return html`<div class="row chart">
    <div><h3>${title}</h3>
      ${series.map((s) => html`<p class="key ${s.hue}">${s.name} <${Reading} values=${s.values} write=${write} /></p>`)}
    </div>
    <div class="track"><${Area} series=${series} height=${height} />
      <small>${write(top)}${floor && ", log scale"}${top < most && ", peaks clipped"}</small>
    </div>
  </div>`;
}

export function Charts() {
  const took = (t) => (t === 0 ? "–" : t < 0.01 ? `${(1000 * t).toFixed(1)} ms` : duration(t));
  return html`
    <${Chart} title="Throughput" write=${(n) => `${count(n)}/s`} ceiling=${3 * median(inView(run.rate))}
      series=${[{ name: "acked", hue: "good", values: run.rate }]} />
    <${Chart} title="Latency, read to ack" write=${took} floor=${median(run.median) / 2}
      series=${[{ name: "slowest", hue: "blocked", values: run.slowest }, { name: "median", hue: "busy", values: run.median }]} />
    <${Chart} title="Buffered records" write=${bytes} series=${[{ name: "all nodes", hue: "busy", values: run.memory }]} />`;
}

function Spans({ spans }) {
  return spans.filter((s) => visible(s.from, s.to)).map((s) => html`
    <span class="span ${s.kind}" style=${between(s.from, s.to)} title="${s.text}: ${seconds(s.from)} to ${seconds(s.to)}">${s.text}</span>`);
}

// Faults has a row for each step of the scenario.
export function Faults() {
  const steps = [...new Set(run.faults.map((f) => f.of))];
  return html`<div class="group faults"><h3>${plural(run.fault_count, "fault")}</h3>
    ${steps.map((step) => html`<div class="row"><span title=${step}>${step}</span>
      <div class="track"><${Spans} spans=${run.faults.filter((f) => f.of === step)} /></div>
    </div>`)}
  </div>`;
}

export function Leaders() {
  return html`<div class="group row leaders"><h3>${plural(run.leader_changes, "change")} of leader</h3>
    <div class="track"><${Spans} spans=${run.leaders} /></div>
  </div>`;
}

// laneOf drops the count of starts from the ID of an event's node.
const laneOf = (event) => event.node?.split(".")[0];

// isMove reports whether an event is a step of a record. Files and dead letters are only read back at the end of the run.
export const isMove = (event) => event.record && event.kind !== "stored" && event.kind !== "kept";

// Path joins the events of a record across the lanes, with the numbers that they have in the violation's table.
function Path({ path, middles }) {
  const dots = path.map((e, i) => ({ number: i + 1, x: `${x(e.seconds)}%`, y: isMove(e) && middles.get(laneOf(e)) })).filter((d) => d.y);
  return html`<div class="over path"><svg aria-hidden="true">
    ${dots.slice(1).map((d, i) => html`<line x1=${dots[i].x} y1=${dots[i].y} x2=${d.x} y2=${d.y} />`)}
    ${dots.map((d) => html`<circle cx=${d.x} cy=${d.y} r="8" /><text x=${d.x} y=${d.y}>${d.number}</text>`)}
  </svg></div>`;
}

// The nodes of a role stand together, and the roles are in the order in which they started.
const roleOf = (lane) => lane.name.replace(/-\d+$/, "");
const roles = [...new Set([...run.lanes.filter((l) => l.work.some(Boolean)), ...run.lanes].map(roleOf))];
const lanes = run.lanes.toSorted((a, b) => roles.indexOf(roleOf(a)) - roles.indexOf(roleOf(b)) || a.name.localeCompare(b.name, "en", { numeric: true }));

// labelOf adds a node's roles to its name, if the scenario has placed them.
function labelOf(lane) {
  const placed = run.roles[lane.name];
  return typeof placed === "string" ? `${lane.name}: ${placed}` : lane.name;
}

export function Lanes() {
  const [expanded, expand] = useState(lanes.length <= lanesFull);
  const path = chosen.value?.path ?? [];
  const middles = new Map();
  let top = 0;
  const rows = lanes.map((lane, i) => {
    const spans = [...lane.spans, ...run.leaders.filter((s) => s.of === lane.name)];
    const firstOfRole = i === 0 || roleOf(lane) !== roleOf(lanes[i - 1]);
    const full = expanded || firstOfRole || i % labelEvery === 0 || spans.length > 0 || path.some((e) => laneOf(e) === lane.name);
    const height = full ? laneHeight : thinHeight;
    const usual = median(lane.work);
    middles.set(lane.name, top + height / 2);
    top += height;
    return html`<div class="row lane ${full ? "" : "thin"}" style=${at({ height })} title=${labelOf(lane)}><span>${full && labelOf(lane)}</span>
      <div class="track"><${Area} series=${[{ values: lane.work }]} height=${(n) => n / usual / (full ? 2 : 1)} /><${Spans} spans=${spans} /></div>
    </div>`;
  });
  return html`<div class="group">
    <header><h3>${plural(lanes.length, "node")}</h3>
      ${lanes.length > lanesFull && html`<button class="link" onClick=${() => expand(!expanded)}>${expanded ? "Collapse" : "Expand all"}</button>`}
      <p class="legend"><span class="key taken">records received</span><span class="key">leads</span>
        <span class="key blocked">fault</span><span class="key gone">down</span></p>
    </header>
    <div class="lanes">${rows}<${Path} path=${path} middles=${middles} /></div>
  </div>`;
}
