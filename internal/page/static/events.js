// Changes in the cluster. The page polls for them: a stream would hold a connection, and an EventSource sends no token.
import { effect, signal } from "./lib/signals.js";
import { poll, read } from "./cluster.js";
import { clock, html } from "./html.js";
import { token } from "./token.js";

const eventsMax = 200;
const shownMax = 40;

export const events = signal([]); // the newest first

// withEvent adds an event unless it is known. A restarted node repeats old events under a new index, with no time unless they
// are elections.
function withEvent(known, e) {
  const subject = `${e.log} ${e.kind} ${e.name} ${e.kind === "leader" ? e.text.match(/\d+/) : e.text}`;
  const key = `${subject} ${e.kind === "health" ? e.time : e.index}`; // A node's health may change often at one index.
  const mayBeRepeated = e.kind === "leader" || !e.ms;
  if (known.some((old) => (mayBeRepeated ? old.subject === subject : old.key === key))) return known;
  return [{ ...e, subject, key }, ...known].sort((a, b) => b.ms - a.ms).slice(0, eventsMax);
}

// hear asks for new events for ever. It starts over with each token, because the token decides what an event says.
export function hear() {
  effect(() => {
    token.value; // subscribes to the token
    let known = [];
    let lastID = "0";
    return poll(async (stopped) => {
      const text = await read("v1/events?follow=false", "GET", { "Last-Event-ID": lastID });
      if (stopped.aborted) return;
      // Only an entry's last event has an id: its index, plus a number for the log.
      const batch = [];
      for (const [, id, data] of text.matchAll(/(?:id: (\d+)\n)?data: ([^\n]*)\n\n/g)) {
        batch.push(JSON.parse(data));
        if (!id) continue;
        lastID = id;
        for (const e of batch.splice(0)) known = withEvent(known, { ...e, log: id - e.index, ms: Date.parse(e.time) || 0 });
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
