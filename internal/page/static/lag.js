// How far taps are behind their input.
import { bytes, exact, html, plural } from "./html.js";

const partitionsMax = 50;

export const lagOf = (pipeline, role) => pipeline.role_lags?.find((r) => r.role === role)?.lag;

// isFar reports whether an endless input has a large lag. A batch only has progress.
export const isFar = (lag) => Boolean(lag?.far && !lag.total);

export const farBehind = (pipeline) => Boolean(pipeline.role_lags?.some((r) => isFar(r.lag)));

// Lags has a line for each tap that measures its lag.
export function Lags({ pipeline }) {
  if (!pipeline.role_lags?.length) return null;
  return html`<ul class="lags" aria-label="Lag of the taps">${pipeline.role_lags.map(({ role, lag, error, text }) => html`
    <li key=${role} class=${isFar(lag) ? "far" : ""}>
      <p><span class="state ${isFar(lag) ? "behind" : lag && !lag.old && !lag.partial && !error ? "running" : ""}"></span>${text}</p>
      <${Progress} name=${role} lag=${lag} bare />
    </li>`)}</ul>`;
}

// Watermarks has a line for each window over endless input.
export function Watermarks({ pipeline }) {
  if (!pipeline.watermarks?.length) return null;
  return html`<ul class="lags" aria-label="Watermarks">${pipeline.watermarks.map(({ role, silent, text }) => html`
    <li key=${role}><p><span class="state ${silent ? "" : "running"}"></span>${text}</p></li>`)}</ul>`;
}

// Progress shows which part of an input with an end is acked. It rounds down, so that 100 % means all. If bare, it has no text.
function Progress({ name, lag, bare }) {
  if (!lag?.total || lag.partial) return null;
  const done = Math.max(0, Math.floor(100 * (lag.total - lag.behind + (lag.done ?? 0)) / lag.total));
  return html`<span class="progress"><progress aria-label="Progress of ${name}" max="100" value=${done}></progress>
    ${!bare && html`<span>${done} % of ${amount(lag.total, lag.unit)}</span>`}</span>`;
}

const amount = (n, unit) => (unit === "bytes" ? bytes(n) : `${exact(n)} ${n === 1 ? unit.replace(/ies$/, "y").replace(/s$/, "") : unit}`);

// Partitions lists the partitions of a tap that measures its lag, beginning with the one that is furthest behind.
export function Partitions({ pipeline, role }) {
  const taps = pipeline.taps.filter((t) => t.role === role).sort((a, b) => (b.lag?.behind ?? 0) - (a.lag?.behind ?? 0));
  if (!taps.some((t) => t.lag || t.lag_error)) return null;
  return html`<div class="scroll" tabindex="0" role="region" aria-label="Partitions"><table>
      <thead><tr><th class="figure">Lag</th><th>Partition</th><th>Node</th><td></td></tr></thead>
      <tbody>${taps.slice(0, partitionsMax).map(({ partition, node, lag, lag_error: error }) => html`<tr key=${partition}>
        <td class="figure">${lag ? amount(lag.behind, lag.unit) : "not known"}${lag?.old && " (old)"}</td>
        <td>${partition}</td><td>${node}</td>
        <td class="wide">${error ?? html`<${Progress} name=${partition} lag=${lag} />`}</td>
      </tr>`)}</tbody>
    </table></div>
    ${taps.length > partitionsMax && html`<p class="quiet">and ${plural(taps.length - partitionsMax, "more partition")}</p>`}`;
}
