// Changes in the cluster. The page polls for them: a stream would hold a connection, and an EventSource sends no token.
import { effect, signal } from "./lib/signals.js";
import { poll, read } from "./cluster.js";
import { clock, html } from "./html.js";
import { token } from "./token.js";

const eventsMax = 200;
const shownMax = 40;

export const events = signal([]); // the newest first

// hear asks for new events for ever. It starts over with each token, because the token decides what an event says.
export function hear() {
  effect(() => {
    token.value; // subscribes to the token
    let known = [];
    let lastID = "0";
    return poll(async (stopped) => {
      const text = await read("v1/events?follow=false", "GET", { "Last-Event-ID": lastID });
      if (stopped.aborted) return;
      for (const [, id, data] of text.matchAll(/(?:id: (\d+)\n)?data: ([^\n]*)\n\n/g)) {
        lastID = id ?? lastID;
        const e = JSON.parse(data);
        e.ms = Date.parse(e.time); // NaN: the event is older than the node
        // A cluster that was started anew has the same indices, but other ids. A node's health may change often at one index.
        e.key = `${e.kind === "health" ? e.time : lastID} ${e.index} ${e.name} ${e.text}`;
        if (!known.some((old) => old.key === e.key)) known = [e, ...known].slice(0, eventsMax);
      }
      events.value = known;
    });
  });
}

export function Events() {
  return html`<section aria-label="Events" class="events">
    <h2>Events</h2>
    <ol tabindex="0">${events.value.slice(0, shownMax).map((e) => html`<li key=${e.key}>
      <time>${e.ms ? clock(e.ms) : "earlier"}</time> <b>${e.name || e.kind}</b> ${e.text}
    </li>`)}</ol>
  </section>`;
}
