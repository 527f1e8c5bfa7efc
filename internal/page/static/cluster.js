// What the node says of the cluster, and how it is asked.
//
// A browser has six connections to a node for all its tabs together. The page therefore polls, with one request at a time
// for each route. Only a sample of records needs a stream, which gives up its connection when others are waiting for one.
import { useEffect, useState } from "./lib/hooks.js";
import { computed, effect, signal } from "./lib/signals.js";
import { sum } from "./html.js";
import { authorization, granted, refused, token } from "./token.js";

const everyMS = 1000;
export const patienceMS = 5000;
const actionPatienceMS = 60000; // A change may wait for an election.
const congestedMS = 1500; // A status that takes longer is probably waiting for a connection.
const recentMax = 4; // answers over which rates are taken: three seconds

const recent = signal([]); // answers of GET v1/status, the newest first
export const status = computed(() => recent.value[0]);
export const silent = signal(""); // why the node does not answer; "": it does

export const sleep = (ms) => new Promise((done) => setTimeout(done, ms));

// queryOf writes the parameters that have a value as the query of a URL.
export const queryOf = (parameters) => new URLSearchParams(Object.entries(parameters).filter(([, value]) => value));

// send asks the node, and throws an Error that says why not.
async function send(route, method, signal, headers) {
  const sent = token.peek();
  const answer = await fetch(route, { method, headers: { ...headers, ...authorization() }, signal });
  if (answer.ok) return answer;
  let why = `${answer.status} ${answer.statusText}`;
  try {
    why = (await answer.json()).detail ?? why;
  } catch (err) {
    if (signal?.aborted) throw err; // The reason was not read, and the next request brings it.
    // Somebody between this page and the node has answered.
  }
  if (answer.status === 401) refused(sent, why);
  throw new Error(why);
}

// parse reads JSON. In a job's document and result it keeps the digits of each number, which a JavaScript number may round.
function parse(text) {
  const answer = JSON.parse(text);
  if (!JSON.rawJSON || !(answer?.doc !== undefined || answer?.result !== undefined)) return answer;
  const { doc, result } = JSON.parse(text, (_, value, { source }) => (typeof value === "number" ? JSON.rawJSON(source) : value));
  return { ...answer, doc, result };
}

// read returns the text that the node answers.
export async function read(route, method, headers) {
  return (await send(route, method, AbortSignal.timeout(method === "GET" ? patienceMS : actionPatienceMS), headers)).text();
}

// ask returns the JSON that the node answers.
export async function ask(route, method = "GET") {
  const text = await read(route, method);
  return text && parse(text);
}

// listen hands each line of an answer that comes bit by bit to a function, until it ends or the signal aborts it.
export async function listen(route, method, signal, each) {
  const reader = (await send(route, method, signal)).body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { value, done } = await reader.read();
    if (done) return;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines.filter(Boolean)) {
      const heard = JSON.parse(line);
      if (heard.detail && heard.status) throw new Error(heard.detail);
      each(heard);
    }
  }
}

let streams = new AbortController(); // ends the calls of follow

function releaseStreams() {
  streams.abort();
  streams = new AbortController();
}

// follow is listen for an answer without an end. It returns when the tab is hidden, or other requests need the connection.
export async function follow(route, stopped, each) {
  const ended = AbortSignal.any([stopped, streams.signal]);
  try {
    await listen(route, "GET", ended, each);
  } catch (err) {
    if (!ended.aborted) throw err;
  }
  await sleep(everyMS * (1 + Math.random())); // The streams of all tabs take turns.
}

// poll calls look at intervals while the tab is visible, and returns a function that stops it. look gets a signal of that stop.
export function poll(look, pauseMS = everyMS) {
  const stop = new AbortController();
  (async () => {
    while (!stop.signal.aborted) {
      const looked = !document.hidden && look(stop.signal).catch(() => {}); // The next look may do better.
      await Promise.all([looked, sleep(looked ? pauseMS : everyMS)]);
    }
  })();
  return () => stop.abort();
}

// watch asks for the status each second, for ever, and once for what each token permits.
export async function watch() {
  document.addEventListener("visibilitychange", releaseStreams);
  effect(() => token.value && !granted.value && poll(async (stopped) => {
    const rights = await ask("v1/token");
    if (!stopped.aborted) granted.value = rights;
  }));
  for (;;) {
    const began = performance.now();
    const congested = setTimeout(releaseStreams, congestedMS);
    try {
      const now = await ask("v1/status?watch=true"); // With watch, the node of a run stays until the page has seen its end.
      now.seconds = began / 1000;
      recent.value = [now, ...recent.value].slice(0, recentMax);
      silent.value = "";
    } catch (err) {
      silent.value = err.message;
    }
    clearTimeout(congested);
    await sleep(began + everyMS - performance.now());
  }
}

// leader is the ID of the node that leads, or undefined. A status without a quorum, or an old one, only names the last leader.
export const leader = computed(() => {
  if (silent.value || !status.value?.quorum) return undefined;
  return status.value.nodes.find((n) => n.leader && n.state !== "dead" && n.state !== "left")?.id;
});

// growth returns how much a total has grown in the last seconds. total finds it in a status.
export function growth(total) {
  const [now, old] = [total(recent.value[0]) ?? 0, total(recent.value.at(-1))];
  return Math.max(0, now - (old ?? now));
}

// rate returns how much a total grows in a second.
export function rate(total) {
  const seconds = recent.value[0].seconds - recent.value.at(-1).seconds;
  return seconds && growth(total) / seconds;
}

// lineRate returns a role's lines a second, on one node or on all.
export function lineRate(pipeline, role, node) {
  return sum(status.value.roles.filter((r) => r.pipeline === pipeline && r.role === role && r.node === (node ?? r.node)), "lines_per_s");
}

// shares says which part of its time a role is busy, blocked and idle, on one node or on all; undefined: it is not known.
export function shares(pipeline, role, node) {
  const seconds = (state) => growth((st) => st.roles
    ?.filter((r) => r.pipeline === pipeline && r.role === role && r.node === (node ?? r.node))
    .reduce((sum, r) => sum + r[`${state}_seconds`], 0));
  const [busy, blocked, idle] = [seconds("busy"), seconds("blocked"), seconds("idle")];
  const all = busy + blocked + idle;
  return all ? { busy: busy / all, blocked: blocked / all, idle: idle / all } : undefined;
}

// useAnswer asks a route again and again while an element is shown. Its value is undefined until there is an answer, and
// has the route that it came from. "" asks nothing.
export function useAnswer(route, pauseMS = everyMS) {
  const [answer, setAnswer] = useState();
  useEffect(() => {
    if (!route) return undefined;
    return poll(async (stopped) => {
      const got = await ask(route);
      if (!stopped.aborted) setAnswer({ ...got, route }); // A late answer must not replace that of the next route.
    }, pauseMS);
  }, [route]);
  return answer;
}
