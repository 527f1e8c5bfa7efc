import { setTimeout as sleep } from "node:timers/promises";

/** @param {number} number */
export async function map(number) {
  await sleep(10);
  return { number };
}

/** @param {{number: number}} doc */
export async function delay(doc) {
  await sleep(Math.random() * 2000);
  return doc;
}

/** @param {{number: number}} doc */
export function dropSevens(doc) {
  return doc.number % 10 === 7 ? undefined : doc;
}
