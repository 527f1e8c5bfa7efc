// Nodes that are up, but do much worse than the others of their role.
import { html } from "./html.js";

const sickOf = (pipeline) => pipeline.sick_nodes?.filter((n) => n.state !== "back" && n.state !== "gone") ?? [];

export function Sick({ pipeline }) {
  return sickOf(pipeline).map((n) => html`<p class="banner sick" key=${`${n.role} ${n.node}`}>${n.text}</p>`);
}

// Causes says what is wrong with a node in any of its roles.
export function Causes({ pipelines, node }) {
  const causes = pipelines.flatMap(sickOf).filter((n) => n.node === node).map((n) => n.cause);
  return causes.length > 0 && html`, <b class="late">${[...new Set(causes)].join(", ")}</b>`;
}
