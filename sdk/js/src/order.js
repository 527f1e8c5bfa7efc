// With output: merge, each result of a batch goes into the document at its position.

import { BadDocument } from "./worker.js";

/**
 * Rejects results whose fields of the input have the same rows in another order, as after a sort.
 * @param {unknown[]} documents
 * @param {unknown[]} results
 */
export function checkOrder(documents, results) {
  if (documents.length < 2 || documents.length !== results.length) return;
  const column = (/** @type {unknown[]} */ rows, /** @type {string} */ name) => rows.map((row) => Object(row)[name]);
  const isScalar = (/** @type {unknown} */ value) => typeof value !== "object" || value === null;
  const isRow = typeof results[0] === "object";
  const names = Object.keys(isRow ? Object(results[0]) : {}).filter(
    (name) => Object.hasOwn(Object(documents[0]), name) && column([...documents, ...results], name).every(isScalar),
  );
  const moved = names.filter((name) =>
    column(results, name).some((value, index) => !Object.is(value, Object(documents[index])[name])),
  );
  // A flag may have been negated.
  if (moved.every((name) => column(results, name).every((value) => typeof value === "boolean"))) return;
  const sorted = (/** @type {unknown[]} */ rows) =>
    rows.map((row) => JSON.stringify(names.map((name) => [typeof Object(row)[name], String(Object(row)[name])]))).sort();
  if (String(sorted(documents)) !== String(sorted(results))) return;
  const rule = "with batch, it must return the same rows in the same order";
  throw new BadDocument(`the function returned the values of '${moved[0]}' in another order: ${rule}`);
}
