// Which version of its code a role runs on each node.
import { html } from "./html.js";

// versionsOf returns the versions of a role's code, each with its nodes. A role without code has none.
export const versionsOf = (pipeline, role) => pipeline.code?.find((c) => c.role === role)?.versions ?? [];

// Versions lists the version of each role, and warns of the roles whose nodes differ.
export function Versions({ pipeline }) {
  if (!pipeline.code?.length) return null;
  return html`<p class="quiet">Code: ${pipeline.code.map(({ role, versions }, i) =>
    html`${i > 0 && ", "}${role} <code>${versions.map((v) => v.version).join(" and ")}</code>`)}</p>
    ${pipeline.code.filter((c) => c.versions.length > 1).map((c) => html`<p class="banner sick" key=${c.role}>
      <b>The nodes of ${c.role} run different code:</b> ${c.versions.map((v) => `${v.version} on ${v.nodes.join(", ")}`).join("; ")}</p>`)}`;
}
