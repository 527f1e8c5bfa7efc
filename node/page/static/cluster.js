// What the node says of the cluster, and how it is asked.
import { useEffect, useState } from "./lib/hooks.js";
import { computed, signal } from "./lib/signals.js";
import { authorization, refused, token } from "./token.js";

const everyMS = 1000;
const patienceMS = 5000;
const recentMax = 4; // answers over which rates are taken: three seconds

const recent = signal([]); // answers of GET v1/status, the newest first
export const status = computed(() => recent.value[0]);
export const silent = signal(""); // why the node does not answer; "": it does

// send asks the node, and throws an Error that says why not.
async function send(route, method, signal) {
  const sent = token.peek();
  const answer = await fetch(route, { method, headers: authorization(), signal });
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

// ask returns the JSON that the node answers.
export async function ask(route, method = "GET") {
  const text = await (await send(route, method, AbortSignal.timeout(patienceMS))).text();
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

// watch asks for the status each second, for ever.
export async function watch() {
  for (;;) {
    const began = performance.now();
    try {
      const now = await ask("v1/status");
      now.seconds = began / 1000;
      recent.value = [now, ...recent.value].slice(0, recentMax);
      silent.value = "";
    } catch (err) {
      silent.value = err.message;
    }
    await new Promise((done) => setTimeout(done, Math.max(0, began + everyMS - performance.now())));
  }
}

// growth returns how much a total has grown in the last seconds. total finds it in a status.
function growth(total) {
  const [now, old] = [total(recent.value[0]) ?? 0, total(recent.value.at(-1))];
  return Math.max(0, now - (old ?? now));
}

// rate returns how much a total grows in a second.
export function rate(total) {
  const seconds = recent.value[0].seconds - recent.value.at(-1).seconds;
  return seconds && growth(total) / seconds;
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

// useAnswer asks a route again and again while an element is shown. Its value is undefined until there is an answer. "" asks nothing.
export function useAnswer(route, pauseMS = everyMS) {
  const [answer, setAnswer] = useState();
  useEffect(() => {
    if (!route) return undefined;
    let wanted = true; // a late answer must not replace that of the next route
    const look = () => ask(route).then((got) => wanted && setAnswer(got), () => {}); // the next look may do better
    look();
    const timer = setInterval(look, pauseMS);
    return () => {
      wanted = false;
      clearInterval(timer);
    };
  }, [route]);
  return answer;
}
