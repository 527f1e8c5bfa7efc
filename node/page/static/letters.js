// The dead letters of a role, grouped by their reason. The node shows them only to a token that may read records.
import { useEffect, useState } from "./lib/hooks.js";
import { Act } from "./act.js";
import { ask, listen, useAnswer } from "./cluster.js";
import { bytes, exact, html, plural, textOf, when } from "./html.js";

const lettersMax = 200; // that are asked for
const groupsMax = 10;
const rowsStep = 3; // letters that a group shows at first, and with each click
const recordBytesMax = 1 << 20; // A larger record is not fetched.
const recordShown = 300; // characters

export function Letters({ query }) {
  const list = useAnswer(`v1/dead?${query}&limit=${lettersMax}`);
  if (!list?.letters?.length && !list?.silent) return null;
  const groups = byReason(list.letters).slice(0, groupsMax);
  const more = list.more + list.letters.length - groups.flat().length;
  return html`<h4>Dead letters <${Act} does=${replay(query)}>Replay all<//></h4>
    ${list.silent && html`<p class="bad">${unanswered(list.silent)}</p>`}
    ${groups.map((letters) => html`<${Group} key=${causeOf(letters[0])} letters=${letters} />`)}
    ${more > 0 && html`<p class="quiet">and ${exact(more)} more: <code>weir dead list</code></p>`}`;
}

const unanswered = (nodes) => `No response from ${nodes.join(", ")}: dead letters stored there are not shown.`;

// causeOf is a letter's reason without what differs from record to record: positions and quotations.
const causeOf = (letter) => letter.reason.replace(/"(?:[^"\\]|\\.)*"/g, '"…"').replace(/\b(line|byte|column|offset|record) \d+/g, "$1 …");

// byReason groups letters, the largest group first.
function byReason(letters) {
  const groups = new Map();
  for (const letter of letters) {
    const cause = causeOf(letter);
    groups.set(cause, [...(groups.get(cause) ?? []), letter]);
  }
  return [...groups.values()].sort((a, b) => b.length - a.length);
}

const replay = (which) => async () => {
  let last;
  await listen(`v1/dead/replay?${which}`, "POST", undefined, (progress) => { last = progress; });
  return last && `${last.letters} of ${last.of} dead letters replayed, ${last.again} failed again. ${last.notes?.join(" ") ?? ""}
    ${last.silent ? unanswered(last.silent) : ""}`;
};

function Group({ letters }) {
  const [rows, setRows] = useState(rowsStep);
  const [first] = letters;
  return html`<div class="letters">
    <p><b>${plural(letters.length, "dead letter")}:</b> ${letters.every((l) => l.reason === first.reason) ? first.reason : causeOf(first)}</p>
    <ul>${letters.slice(0, rows).map((l) => html`<li key=${l.id} title=${l.reason}>
      <${Record} letter=${l} />
      <span class="quiet">${when(l.time_ms)} on ${l.node}, ${plural(l.attempts, "attempt")}</span>
      <${Act} label="Replay ${l.id}" does=${replay(`id=${encodeURIComponent(l.id)}`)}>Replay<//>
    </li>`)}</ul>
    ${letters.length > rows && html`<button onClick=${() => setRows(rows + rowsStep)}>More records</button>`}
  </div>`;
}

// Record shows the beginning of a letter's record, which it asks for once.
function Record({ letter }) {
  const [text, setText] = useState();
  useEffect(() => {
    if (letter.bytes > recordBytesMax) return;
    const shorten = (all) => (all.length > recordShown ? `${all.slice(0, recordShown)}…` : all);
    ask(`v1/dead/${encodeURIComponent(letter.id)}`).then((got) => setText(shorten(textOf(got.body))), () => {}); // The command stays.
  }, [letter.id]);
  if (text === undefined) return html`<span class="record quiet">${bytes(letter.bytes)}: weir dead show ${letter.id} --body</span>`;
  return html`<code class="record">${text}</code>`;
}
