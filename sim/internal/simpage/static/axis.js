// The run, and the one time axis that all rows share.
import { html } from "html.js";
import { signal } from "signals.js";

export const run = { properties: [], violations: [], faults: [], leaders: [], lanes: [], ...JSON.parse(document.getElementById("run").text) };

const spanLeast = 0.002; // seconds: a few packets' way between two nodes
const dragLeast = 4; // pixels; less is a click

export const shown = signal([0, run.end]); // seconds
export const pointed = signal(null); // the time below the pointer
export const chosen = signal(run.violations[0]); // the violation whose path is drawn
const dragged = signal(null); // where a drag began

const clamp = (n, least, most) => Math.min(Math.max(n, least), most);
const width = () => shown.value[1] - shown.value[0];

export const seconds = (t) => `${Number(t.toFixed(4))} s`;

// x returns the place of a time, in percent of the axis.
export const x = (t) => (100 * (t - shown.value[0])) / width();

// between returns the style of a bar, cut to the axis so that its text stays in view.
export const between = (from, to) => ({ left: `${clamp(x(from), 0, 100)}%`, right: `${100 - clamp(x(to), 0, 100)}%` });

export const visible = (from, to = from) => to >= shown.value[0] && from <= shown.value[1];

// show zooms to a time, with a margin on each side that is a share of its length.
export function show(from, to, margin = 0) {
  const span = clamp((to - from) * (1 + 2 * margin), spanLeast, run.end);
  const start = clamp((from + to - span) / 2, 0, run.end - span);
  shown.value = [start, start + span];
}

const zoom = (factor, around = shown.value[0] + width() / 2) => show(...shown.value.map((t) => around + (t - around) * factor));
const pan = (share) => show(...shown.value.map((t) => t + share * width()));
const reset = () => show(0, run.end);

function timeOf(event) {
  const box = document.querySelector(".scale").getBoundingClientRect();
  return shown.value[0] + width() * clamp((event.clientX - box.left) / box.width, 0, 1);
}

function leave() {
  pointed.value = null;
  dragged.value = null;
}

const gestures = {
  onPointerDown(event) {
    if (event.button !== 0 || !event.target.closest(".track")) return;
    event.currentTarget.setPointerCapture(event.pointerId);
    dragged.value = { time: timeOf(event), pixel: event.clientX };
  },
  onPointerMove(event) {
    pointed.value = timeOf(event);
  },
  onPointerUp(event) {
    const from = dragged.value;
    if (from && Math.abs(event.clientX - from.pixel) >= dragLeast) show(Math.min(from.time, timeOf(event)), Math.max(from.time, timeOf(event)));
    leave();
  },
  onWheel(event) {
    if (!event.ctrlKey && !event.metaKey) return;
    event.preventDefault();
    zoom(Math.exp(event.deltaY / 300), timeOf(event));
  },
  onPointerLeave: leave,
  onDblClick: reset,
};

// ticks returns up to ten round times in view.
function ticks() {
  const power = 10 ** Math.floor(Math.log10(width() / 10));
  const step = power * [1, 2, 5, 10].find((n) => 10 * n * power >= width());
  return Array.from({ length: 10 }, (_, i) => (Math.ceil(shown.value[0] / step) + i) * step).filter((t) => x(t) < 95);
}

function Pointer() {
  if (pointed.value === null) return null;
  const ends = [pointed.value, dragged.value?.time ?? pointed.value];
  return html`<i class="pointer" style=${between(Math.min(...ends), Math.max(...ends))}><time>${seconds(pointed.value)}</time></i>`;
}

// Axis puts rows below a scale, and lets the user zoom.
export function Axis({ children }) {
  const violated = chosen.value?.seconds;
  return html`<section aria-label="Timeline" id="timeline">
    <header><h2>Timeline</h2>
      <span class="range">${shown.value.map(seconds).join(" to ")}</span>
      <span class="hint">Drag to zoom, or scroll with Ctrl</span>
      <div class="zoom">
        <button aria-label="Earlier" onClick=${() => pan(-0.5)}>←</button>
        <button aria-label="Later" onClick=${() => pan(0.5)}>→</button>
        <button aria-label="Zoom in" onClick=${() => zoom(0.5)}>+</button>
        <button aria-label="Zoom out" onClick=${() => zoom(2)}>−</button>
        <button onClick=${reset}>Whole run</button>
      </div>
    </header>
    <div class="rows" ...${gestures}>
      <div class="over">${ticks().map((t) => html`<i style=${between(t, t)} />`)}</div>
      <div class="row ruler"><span />
        <div class="track scale">${ticks().map((t) => html`<time style=${{ left: `${x(t)}%` }}>${seconds(t)}</time>`)}</div>
      </div>
      ${children}
      <div class="over">${visible(violated) && html`<i class="moment" style=${between(violated, violated)} />`}<${Pointer} /></div>
    </div>
  </section>`;
}
