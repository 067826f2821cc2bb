// The difference between two values, line by line.

import { h } from './dom.js';
import { count } from './format.js';
import { reveal } from './reveal.js';
import { comparable } from './value.js';
import { empty } from './widgets.js';

/** Unchanged lines that are shown around a change. */
const CONTEXT_LINES = 3;
/** Size of the table of common subsequences. Above it, the diff replaces the whole changed part. */
const CELLS_MAX = 4_000_000;
const LINES_SHOWN_MAX = 4000;

/** @typedef {[' ' | '-' | '+', string]} Line */

/** @param {string[]} before @param {string[]} after @returns {Line[]} */
function compare(before, after) {
  let [start, end] = [0, 0];
  const shorter = Math.min(before.length, after.length);
  while (start < shorter && before[start] === after[start]) start++;
  while (end < shorter - start && before.at(-1 - end) === after.at(-1 - end)) end++;
  const [a, b] = [before, after].map((lines) => lines.slice(start, lines.length - end));
  const width = b.length + 1;
  // The length of the longest common subsequence of a[i..] and b[j..] is at i * width + j.
  const common = new Uint16Array(a.length * b.length <= CELLS_MAX ? (a.length + 1) * width : 0);
  for (let i = a.length - 1; i >= 0 && common.length > 0; i--) {
    for (let j = b.length - 1, at = i * width + j; j >= 0; j--, at--) {
      common[at] = a[i] === b[j] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = before.slice(0, start).map((line) => [' ', line]);
  for (let i = 0, j = 0; i < a.length || j < b.length;) {
    const adds = i === a.length || (j < b.length && common[i * width + j + 1] > common[(i + 1) * width + j]);
    if (a[i] === b[j]) (lines.push([' ', a[i++]]), j++);
    else lines.push(adds ? ['+', b[j++]] : ['-', a[i++]]);
  }
  return lines.concat(before.slice(before.length - end).map((line) => [' ', line]));
}

/** `null` is a key that does not exist. @param {Bytes | null} before @param {Bytes | null} after */
export function diff(before, after) {
  if (before === after) return empty('No difference', 'The two values are equal.');
  return reveal([before, after], () => changedLines(before, after));
}

/** @param {Bytes | null} before @param {Bytes | null} after */
function changedLines(before, after) {
  const [a, b] = comparable(before, after).map((text) => (text === null ? [] : text.split('\n')));
  const lines = compare(a, b);
  const isNear = (/** @type {number} */ at) =>
    lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some(([sign]) => sign !== ' ');
  const shown = [];
  for (let at = 0; at < lines.length; at++) {
    const first = at;
    while (at < lines.length && !isNear(at)) at++;
    // A note would take as much room as a single line.
    if (at === first + 1) at = first;
    if (at > first) shown.push(h('span', { class: 'muted' }, `  ⋯ ${count(at - first, 'unchanged line')}`));
    if (at === lines.length) break;
    if (shown.length >= LINES_SHOWN_MAX) {
      shown.push(h('span', { class: 'warn' }, `  ⋯ ${count(lines.length - at, 'more line')}, not shown`));
      break;
    }
    const [sign, text] = lines[at];
    shown.push(
      h(/** @type {const} */ ({ ' ': 'span', '-': 'del', '+': 'ins' })[sign], {}, `${sign} ${text}`),
    );
  }
  return h('pre', { class: 'diff', tabindex: 0, role: 'group', 'aria-label': 'Difference' }, shown);
}
