// The graph of a pipeline. The node computes where its boxes and lines are.
import { signal } from "./lib/signals.js";
import { ask, growth, lineRate, shares, status } from "./cluster.js";
import { at, count, html, percent, perSecond, plural } from "./html.js";
import { isFar, lagOf } from "./lag.js";

export const chosen = signal(""); // the role whose details are shown, as pipeline/role

const pictures = signal({}); // by pipeline, version and width of the screen
const verbose = new URLSearchParams(location.search).has("verbose"); // ?verbose adds the credit and compression of edges
const asked = new Set();
const small = matchMedia("(max-width: 800px)");
const narrow = signal(small.matches);
small.onchange = () => { narrow.value = small.matches; };

// picture returns where all is, or undefined until the node has said it.
function picture(pipeline) {
  const key = `${pipeline.name} ${pipeline.version} ${narrow.value}`;
  if (!asked.has(key)) {
    asked.add(key);
    ask(`page/graph/${encodeURIComponent(pipeline.name)}${narrow.value ? "?narrow" : ""}`).then(
      (found) => { pictures.value = { ...pictures.value, [key]: found }; },
      () => asked.delete(key),
    );
  }
  return pictures.value[key];
}

export function Graph({ pipeline }) {
  const p = picture(pipeline);
  if (!p) return null;
  return html`<div class="graph" tabindex="0" role="region" aria-label="Graph of ${pipeline.name}">
    <div class="drawing" style=${at({ width: p.width, height: p.height })}>
      <svg width=${p.width} height=${p.height} aria-hidden="true">${p.lines.map((line) => html`<path d=${line.path} />`)}</svg>
      ${p.boxes.map((box) => html`<${Box} key=${box.name} pipeline=${pipeline} box=${box} />`)}
      ${p.lines.map((line) => html`<${Line} key=${`${line.from} ${line.to}`} pipeline=${pipeline} line=${line} />`)}
    </div>
  </div>`;
}

const findEdge = (st, pipeline, { from, to }) => st.edges.find((e) => e.pipeline === pipeline && e.from === from && e.to === to);

// edgeRate returns the rate of the role after an edge. Several edges share it by their activity.
function edgeRate(edge) {
  const { pipeline, to } = edge;
  const inbound = status.value.edges.filter((e) => e.pipeline === pipeline && e.to === to);
  const activity = (e) => e.inflight_records + growth((st) => findEdge(st, pipeline, e)?.records_total);
  const all = inbound.reduce((total, e) => total + activity(e), 0);
  return lineRate(pipeline, to) * (all ? activity(edge) / all : 1 / inbound.length);
}

// Line shows the rate of an edge, and how much of its credit is used: a full bar means that the role after it is slower.
function Line({ pipeline, line }) {
  const edge = findEdge(status.value, pipeline.name, line);
  if (!edge) return null;
  const used = edge.credit_limit ? Math.min(1, edge.credit_used / edge.credit_limit) : 0;
  const level = used < 0.5 ? "low" : used < 0.9 ? "middle" : "full";
  return html`<div class="edge" style=${at({ left: line.x, top: line.y })}>
    <span class="hidden">${line.from} to ${line.to}:</span>
    <span class="rate">${perSecond(pipeline, edgeRate(edge))}${verbose && edge.compression_ratio >= 1.05 &&
      html` <span title="compression ratio"><span class="hidden">compressed </span>${edge.compression_ratio.toFixed(1)}:1</span>`}</span>
    ${verbose && html`<span class="hidden">, credit used ${percent(used)}</span>
      <span class="bar ${level}" title="${percent(used)} of the credit is used"><i style=${{ width: percent(used).replace(" ", "") }}></i></span>`}
    ${(edge.redelivered_total > 0 || edge.dropped_total > 0) && html`<span class="odd">
      ${edge.redelivered_total > 0 && html`<span title="redelivered">↻ ${count(edge.redelivered_total)}<span class="hidden"> redelivered</span></span>`}
      ${edge.dropped_total > 0 && html`<span title="dropped">× ${count(edge.dropped_total)}<span class="hidden"> dropped</span></span>`}
    </span>`}
  </div>`;
}

function Box({ pipeline, box }) {
  const place = at({ left: box.x, top: box.y, width: box.width, height: box.height });
  if (box.kind === "port") return html`<div class="port" style=${place}>${box.name}</div>`;
  const name = `${pipeline.name}/${box.name}`;
  const nodes = nodesOf(pipeline.name, box.name);
  const dead = pipeline.dead?.find((d) => d.role === box.name)?.letters;
  const paused = pipeline.paused?.includes(name);
  const time = shares(pipeline.name, box.name);
  const mostly = time?.busy > 0.75 ? "works" : time?.blocked > 0.5 ? "waits" : "";
  return html`<button class="role ${mostly}" style=${place} aria-expanded=${chosen.value === name}
      onClick=${() => { chosen.value = chosen.value === name ? "" : name; }}>
    <b>${box.name}</b>
    <span class=${!nodes.length && pipeline.state === "waiting" ? "bad" : ""}>${plural(nodes.length, "node")}${paused && " · paused"}
      ${!paused && isFar(lagOf(pipeline, box.name)) && html` · <span class="late">behind</span>`}</span>
    ${dead > 0 && html`<small class="bad">${count(dead)} dead ${dead === 1 ? "letter" : "letters"}</small>`}
    <${Shares} shares=${time} />
  </button>`;
}

// nodesOf returns the nodes that serve a role and are there.
export function nodesOf(pipeline, role) {
  const { nodes, roles } = status.value;
  const runs = (n) => roles.some((r) => r.pipeline === pipeline && r.role === role && r.node === n.id);
  return nodes.filter((n) => (n.state === "alive" || n.state === "draining") && runs(n));
}

// Shares is a bar of the time that a role is busy, blocked and idle.
export function Shares({ shares: s }) {
  if (!s) return html`<span class="shares"></span>`;
  return html`<span class="shares" title="busy ${percent(s.busy)}, blocked ${percent(s.blocked)}, idle ${percent(s.idle)}">
    <i class="busy" style=${{ width: `${100 * s.busy}%` }}></i><i class="blocked" style=${{ width: `${100 * s.blocked}%` }}></i>
    <span class="hidden">busy ${percent(s.busy)}, blocked ${percent(s.blocked)}</span>
  </span>`;
}
