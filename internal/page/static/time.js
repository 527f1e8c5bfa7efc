// What flowed and what was held since the page was opened, with what happened in the cluster at that time.
import { useEffect, useRef, useState } from "./lib/hooks.js";
import { effect, signal } from "./lib/signals.js";
import uPlot from "./lib/uplot.js";
import { status } from "./cluster.js";
import { events } from "./events.js";
import { bytes, clock, count, html, sum } from "./html.js";

const samplesMax = 600; // ten minutes
const spanSeconds = 60; // the least that the axis shows
const labelWidth = 48; // pixels that a mark's word needs

const samples = signal([[], [], [], []]); // Unix seconds, lines/s of taps and of sinks, bytes held

// keep begins to take samples.
export function keep() {
  effect(() => {
    if (!status.value) return;
    const held = sum(status.value.nodes.filter((n) => n.state !== "dead" && n.state !== "left"), "held_bytes");
    const now = [Date.now() / 1000, ...["lines_in_per_s", "lines_out_per_s"].map((name) => sum(status.value.pipelines, name)), held];
    samples.value = samples.peek().map((column, i) => [...column, now[i]].slice(-samplesMax));
  });
}

// markOf returns the word for an event that is worth a mark, or undefined.
export function markOf(event) {
  if (event.kind === "leader") return "election";
  if (event.kind === "node") return { joined: "join", started: "join", left: "leave", is: "death" }[event.text.split(" ")[0]];
  if (event.kind === "pipeline") return { at: "apply", "new:": "apply", paused: "pause", resumed: "resume" }[event.text.match(/^is (\S+)/)?.[1]];
  return undefined;
}

const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`);

// drawMarks draws a line for each event, and its word where that has room.
function drawMarks(plot) {
  const { ctx, bbox: { left, top, width, height } } = plot;
  const scale = devicePixelRatio;
  ctx.save();
  ctx.strokeStyle = ctx.fillStyle = colour("quiet");
  ctx.font = `${10 * scale}px system-ui, sans-serif`;
  ctx.textBaseline = "top";
  ctx.textAlign = "right";
  const free = [left, left, left]; // where the next word of each row may begin
  for (const event of events.peek().toReversed()) {
    const x = Math.round(plot.valToPos(event.ms / 1000, "x", true));
    const word = markOf(event);
    if (!word || !(x >= left && x <= left + width)) continue;
    ctx.globalAlpha = 0.6;
    ctx.fillRect(x, top, scale, height);
    ctx.globalAlpha = 1;
    const row = free.findIndex((from) => x - labelWidth * scale >= from);
    if (row < 0) continue;
    const y = top + height - 12 * (row + 1) * scale;
    ctx.clearRect(x - 2 * scale, y, -ctx.measureText(word).width - 4 * scale, 11 * scale);
    ctx.fillText(word, x - 4 * scale, y);
    free[row] = x;
  }
  ctx.restore();
}

// Chart draws some columns of the samples.
function Chart({ title, columns, write, steps }) {
  const place = useRef();
  const plot = useRef();
  const [pointed, point] = useState(null); // the sample below the mouse
  useEffect(() => {
    const axis = { stroke: () => colour("quiet"), font: "11px system-ui, sans-serif", grid: { stroke: () => colour("line"), width: 1 }, ticks: { show: false } };
    const size = () => ({ width: place.current.clientWidth, height: 140 });
    plot.current = new uPlot({
      ...size(),
      legend: { show: false },
      cursor: { sync: { key: "time" }, y: false, drag: { setScale: false } },
      scales: { x: { range: (_, from, to) => [Math.min(from, to - spanSeconds), to] }, y: { range: (_, __, to) => [0, Math.max(1, to * 1.15)] } },
      axes: [{ ...axis, grid: { show: false }, values: (_, times) => times.map((t) => clock(t * 1000)), space: 80, size: 24 },
        { ...axis, values: (_, ticks) => ticks.map(write), space: 36, size: 56, ...steps }],
      series: [{}, ...columns.map(({ hue }) => ({ stroke: () => colour(hue), width: 1.5, points: { show: false } }))],
      hooks: { draw: [drawMarks], setCursor: [(u) => point(u.cursor.idx ?? null)] },
    }, undefined, place.current);
    const watcher = new ResizeObserver(() => plot.current.setSize(size()));
    watcher.observe(place.current);
    const stop = effect(() => plot.current.setData([samples.value[0], ...columns.map((c) => samples.value[c.column])]));
    return () => {
      stop();
      watcher.disconnect();
      plot.current.destroy();
    };
  }, []);
  const [times, ...rest] = samples.value;
  const index = pointed ?? times.length - 1;
  return html`<figure>
    <figcaption><h3>${title}</h3>
      ${columns.map((c) => html`<span class="key ${c.hue}">${c.name} <b>${write(rest[c.column - 1][index] ?? 0)}</b></span>`)}
      ${pointed !== null && html`<time>${clock(times[index] * 1000)}</time>`}
    </figcaption>
    <div ref=${place} aria-hidden="true"></div>
  </figure>`;
}

export function Time() {
  return html`<section class="time" aria-label="Time">
    <${Chart} title="Lines per second" write=${count} columns=${[{ name: "taps", column: 1, hue: "busy" }, { name: "sinks", column: 2, hue: "good" }]} />
    <${Chart} title="Buffered until acked" write=${bytes} steps=${{ incrs: Array.from({ length: 40 }, (_, i) => 2 ** i) }} columns=${[{ name: "all nodes", column: 3, hue: "busy" }]} />
  </section>`;
}
