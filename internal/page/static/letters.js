// The dead letters of a role, grouped by their error. The node shows them only to a token that may read records.
import { useState } from "./lib/hooks.js";
import { Act } from "./act.js";
import { ask, listen, queryOf, useAnswer } from "./cluster.js";
import { bytes, exact, html, plural, textOf, when } from "./html.js";
import { Failure, jobRoute } from "./jobs.js";
import { Pages, Some } from "./lists.js";

const lettersMax = 200; // on a page
const groupsFew = 10; // that are shown at first
const lettersFew = 3; // that a group shows at first
const recordBytesMax = 1 << 20; // A larger record is not fetched.

export function Letters({ pipeline, role }) {
  const [cursors, turn] = useState([]);
  const list = useAnswer(`v1/dead?${queryOf({ pipeline, role, limit: lettersMax, after: cursors.at(-1) })}`);
  if (!list?.letters.length && !list?.silent && !cursors.length) return null;
  const groups = Map.groupBy(list.letters, causeOf);
  const largestFirst = [...groups].sort(([, a], [, b]) => b.length - a.length);
  return html`<div class="dead-letters">
    <header>
      <h4>Dead letters</h4>
      ${list.letters.some(isReplayable) && html`<${Act} pipeline=${pipeline} does=${replay({ pipeline, role })}>Replay all<//>`}
      <${Act} pipeline=${pipeline} does=${drop({ pipeline, role })} sure="Delete all dead letters of ${role} permanently?">Drop all<//>
    </header>
    ${list.silent && html`<p class="bad">${unanswered(list.silent)}</p>`}
    <${Some} few=${groupsFew} word="error" items=${largestFirst.map(([cause, letters]) => html`<${Group} key=${cause} letters=${letters} />`)} />
    <p class="pages quiet">${list.more > 0 && `and ${exact(list.more)} older`}<${Pages} cursors=${cursors} next=${list.next} turn=${turn} /></p>
  </div>`;
}

const unanswered = (nodes) => `No response from ${nodes.join(", ")}: dead letters stored there are left out.`;

const jobOf = (letter) => letter.header?.["weir-job"];

// isReplayable excludes jobs, which are retried, and input that a tap has skipped.
const isReplayable = (letter) => !jobOf(letter) && letter.code !== "invalid_input";

// mayBeOutdated reports whether only a forced replay writes a letter's record, because its table may have a newer row.
const mayBeOutdated = (letter) => Boolean(letter.replaced) || letter.code === "row_may_be_newer";

// causeOf is a letter's reason without the line of the input that it begins with.
const causeOf = (letter) => letter.reason.replace(/^(line|row) \d+ /, "$1 … ");

const sentences = (...all) => all.filter(Boolean).join("\n");

const replay = (which) => (report) => listen(`v1/dead/replay?${queryOf(which)}`, "POST", null, (now) => report(sentences(
  `${exact(now.letters)} of ${plural(now.of, "dead letter")} replayed, ${exact(now.again)} failed again.`,
  now.skipped && `Skipped ${plural(now.skipped, "line")} whose key a later line has written.`,
  ...now.notes ?? [],
  now.silent && unanswered(now.silent),
)));

const drop = (which) => async (report) => {
  const { letters, busy, silent } = await ask(`v1/dead?${queryOf(which)}`, "DELETE");
  report(sentences(`${plural(letters, "dead letter")} dropped.`, busy && `${exact(busy)} kept, because of a replay in progress.`, silent && unanswered(silent)));
};

function Group({ letters }) {
  return html`<div class="letters">
    ${letters.length > 1 && html`<p><b>${plural(letters.length, "dead letter")} with this error:</b></p>`}
    <${Some} few=${lettersFew} word="record" items=${letters.map((l) => html`<${Letter} key=${l.id} letter=${l} />`)} />
  </div>`;
}

function Letter({ letter }) {
  const { id, pipeline } = letter;
  const job = jobOf(letter);
  return html`<div class="letter">
    <header>
      <code>${id}</code>
      <span>${job && `job ${job}, `}${when(letter.time_ms)} on ${letter.node}, ${plural(letter.attempts, "attempt")}</span>
      ${job && html`<${Act} needs="submit" pipeline=${pipeline} label="Retry job ${job}" route=${jobRoute(pipeline, job, "/retry")}>Retry job<//>`}
      ${isReplayable(letter) && html`<${Act} pipeline=${pipeline} label="Replay ${id}" does=${replay({ pipeline, id })}>Replay<//>`}
      ${!job && mayBeOutdated(letter) && html`<${Act} pipeline=${pipeline} label="Overwrite with ${id}" does=${replay({ pipeline, id, overwrite_rows: true })}
        sure="Replay ${id}, although it may overwrite a newer row?">Overwrite row<//>`}
      <${Act} pipeline=${pipeline} label="Drop ${id}" does=${drop({ pipeline, id })} sure="Delete dead letter ${id} permanently?">Drop<//>
    </header>
    <${Failure} reason=${letter.reason} stderr=${letter.stderr} />
    <${Record} letter=${letter} />
  </div>`;
}

// Record shows the excerpt of a letter's record that the list has, and fetches all of it on request.
function Record({ letter: { id, pipeline, excerpt = "", bytes: size } }) {
  const [whole, setWhole] = useState();
  const [problem, setProblem] = useState();
  const load = () => ask(`v1/dead/${id}?${queryOf({ pipeline })}`).then((got) => setWhole(textOf(got.body)), (err) => setProblem(err.message));
  const isComplete = whole !== undefined || new Blob([excerpt]).size === size;
  return html`<pre class="record" tabindex="0">${whole ?? excerpt}${!isComplete && "…"}</pre>
    ${!isComplete && (size > recordBytesMax
      ? html`<p class="quiet">For all ${bytes(size)}, run <code>weir dead show ${id} --body</code></p>`
      : html`<p><button class="link" onClick=${load}>Show all ${bytes(size)}</button> <span class="bad">${problem}</span></p>`)}`;
}
