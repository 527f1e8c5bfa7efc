// Which nodes have the state of each role, and which roles lack a copy.
import { html } from "./html.js";

const where = (s) => (s.backup ? `${s.owner} (copy on ${s.backup})` : s.owner);

export function Copies({ pipeline }) {
  const shards = pipeline.shards?.filter((s) => s.owner) ?? [];
  const line = (role) => `State of ${role}: ${shards.filter((s) => s.role === role).map(where).join(", ")}`;
  return html`
    ${[...new Set(shards.map((s) => s.role))].map((role) => html`<p class="quiet" key=${role}>${line(role)}</p>`)}
    ${pipeline.no_copy?.map((text) => html`<p class="reason" key=${text}>${text}</p>`)}`;
}
