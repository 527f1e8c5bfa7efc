// Controls for lists that are too long to show at once.
import { useState } from "./lib/hooks.js";
import { html, plural } from "./html.js";

// Some shows the first few items, and a button for the others. word is what an item is called.
export function Some({ items, few, word }) {
  const [all, showAll] = useState(false);
  if (items.length <= few) return items;
  return html`${all ? items : items.slice(0, few)}
    <button onClick=${() => showAll(!all)}>Show ${all ? `fewer ${word}s` : plural(items.length - few, `more ${word}`)}</button>`;
}

// Pages turns the pages of a list that the node sends in parts. The cursors lead to the page that is shown, and next to the one after it.
export function Pages({ cursors, next, turn }) {
  return html`${cursors.length > 0 && html`<button onClick=${() => turn(cursors.slice(0, -1))}>Newer</button>`}
    ${next && html`<button onClick=${() => next !== cursors.at(-1) && turn([...cursors, next])}>Older</button>`}`;
}
