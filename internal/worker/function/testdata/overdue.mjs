// The function of TestCancel. overdue.py has the same one.

import { once } from "node:events";
import { setTimeout } from "node:timers/promises";

const cancelled = [];

export async function call(doc, context) {
  if (doc === "report") return setTimeout(100).then(() => cancelled.sort()); // The cancelled calls misbehave sooner.
  if (doc === "own") AbortSignal.abort().throwIfAborted();
  if (typeof doc !== "string") return doc;
  if (doc === "thread") setTimeout(1e6, null, { signal: context.signal }); // Nothing awaits this promise.
  await once(context.signal, "abort");
  cancelled.push(doc);
  if (doc === "obey") context.signal.throwIfAborted();
  await setTimeout(30); // Heartbeats are at least 20 ms apart.
  context.heartbeat();
  if (doc === "raise") throw new Error("late");
  if (doc === "ignore") await setTimeout(1e6);
  return doc;
}
