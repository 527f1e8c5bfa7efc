// Changes in the cluster, as the node sends them.
import { signal } from "./lib/signals.js";
import { clock, html } from "./html.js";

const eventsMax = 200;
const shownMax = 40;
const againMS = 1000;

export const events = signal([]); // the newest first

// hear listens for ever. The browser connects again by itself, unless it has given up.
export function hear() {
  const source = new EventSource("v1/events?follow=true");
  source.onmessage = (message) => {
    const e = JSON.parse(message.data);
    e.ms = Date.parse(e.time); // NaN: the event is older than the node
    // A cluster that was started anew has the same indices, but other ids. A node's health may change often at one index.
    e.id = e.kind === "health" ? e.time : message.lastEventId;
    if (events.value.some((old) => old.id === e.id && old.index === e.index && old.name === e.name && old.text === e.text)) return;
    events.value = [e, ...events.value].slice(0, eventsMax);
  };
  source.onerror = () => {
    if (source.readyState === EventSource.CLOSED) setTimeout(hear, againMS);
  };
}

export function Events() {
  return html`<section aria-label="Events" class="events">
    <h2>Events</h2>
    <ol tabindex="0">${events.value.slice(0, shownMax).map((e) => html`<li key=${`${e.id} ${e.index} ${e.name} ${e.text}`}>
      <time>${e.ms ? clock(e.ms) : "earlier"}</time> <b>${e.name || e.kind}</b> ${e.text}
    </li>`)}</ol>
  </section>`;
}
