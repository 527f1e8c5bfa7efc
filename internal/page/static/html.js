// Elements without a build step, and how figures are written.
import { h } from "./lib/preact.js";
import htm from "./lib/htm.js";

export const html = htm.bind(h);

// at returns the style of an element that is placed in a drawing, from pixels.
export const at = (places) => Object.fromEntries(Object.entries(places).map(([name, pixels]) => [name, `${Math.round(pixels)}px`]));

// count writes a number with two or three digits.
export function count(n) {
  if (n < 1000) return n < 10 && n % 1 ? n.toFixed(1) : String(Math.round(n));
  const [size, unit] = n < 1e6 ? [1e3, "k"] : n < 1e9 ? [1e6, "M"] : [1e9, "G"];
  return `${(n / size).toFixed(n / size < 10 ? 1 : 0)} ${unit}`;
}

// perSecond writes a rate with its unit, and a slow one with two digits.
export const perSecond = (pipeline, n = 0) => `${n < 10 ? Number(n.toPrecision(2)) : count(n)} ${pipeline.reads_files ? "files" : "lines"}/s`;

// exact writes a number with all its digits.
export const exact = (n) => n.toLocaleString("en-US");

export function bytes(n) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(n, 1)) / 10));
  const size = n / 1024 ** power;
  return `${Number(size.toFixed(power && size < 100 ? 1 : 0))} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(seconds) {
  if (seconds < 1) return `${Math.round(1000 * seconds)} ms`;
  const [size, unit] = seconds < 120 ? [1, "s"] : seconds < 7200 ? [60, "min"] : seconds < 172800 ? [3600, "h"] : [86400, "days"];
  return `${count(seconds / size)} ${unit}`;
}

// sum adds up a field of a list. A field that is left out is 0.
export const sum = (list, name) => list.reduce((all, item) => all + (item[name] ?? 0), 0);

export const percent = (share) => `${Math.round(100 * share)} %`;

export const plural = (n, word) => `${exact(n)} ${word}${n === 1 ? "" : "s"}`;

// clock writes a time of day from Unix milliseconds.
export const clock = (ms) => new Date(ms).toLocaleTimeString("en-GB");

// when is clock, with the date unless that is today.
export function when(ms) {
  const day = (time) => new Date(time).toLocaleDateString("sv"); // Swedish dates are those of ISO 8601
  return day(ms) === day(Date.now()) ? clock(ms) : `${day(ms)} ${clock(ms)}`;
}

// textOf decodes the body of a record, which JSON has as base64.
export const textOf = (body) => new TextDecoder().decode(Uint8Array.from(atob(body ?? ""), (c) => c.charCodeAt(0)));
