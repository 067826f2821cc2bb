// The search on the server. It asks for one slice after the other, until the user cancels or enough is found.

import { post } from './api.js';
import { fill, h } from './dom.js';
import { excerpt, number, printable } from './format.js';
import { button, empty, keyLink, problem } from './widgets.js';

/** The search pauses after this many new matches. */
const MATCHES_AT_ONCE = 200;

/** Marks the first place that has the text. @param {string} shown @param {string} text */
function marked(shown, text) {
  const at = shown
    .replace(/[A-Z]/g, (letter) => (/[A-Z]/.test(text) ? letter : letter.toLowerCase()))
    .indexOf(text);
  const end = at + text.length;
  return at < 0 ? shown : [shown.slice(0, at), h('mark', {}, shown.slice(at, end)), shown.slice(end)];
}

/** @param {Page} page @param {Bytes} prefix @param {string} text @param {boolean} inValues */
export function search(page, prefix, text, inValues) {
  const [status, progress] = [
    h('span', { role: 'status' }),
    h('progress', { 'aria-label': 'Searched', value: 0 }),
  ];
  const [control, list, end] = [
    button('Cancel', () => running.abort()),
    h('ul', { class: 'matches' }),
    h('div'),
  ];
  /** @type {Set<string>} The server may return a key twice. */ const found = new Set();
  /** @type {string | null} */ let cursor = null;
  let [running, total] = [new AbortController(), 0];

  /** @param {{key: string, excerpt: string}} match */
  const add = (match) => {
    const { key } = match;
    if (found.has(key)) return;
    found.add(key);
    const name = keyLink(atob(key));
    fill(name, marked(printable(atob(key)), text));
    const value = excerpt(atob(match.excerpt));
    list.append(h('li', {}, name, value && h('div', { class: 'mono muted' }, marked(value, text))));
  };

  const run = async () => {
    running = new AbortController();
    const [signal, wanted] = [AbortSignal.any([page.signal, running.signal]), found.size + MATCHES_AT_ONCE];
    Object.assign(control, { textContent: 'Cancel', onclick: () => running.abort() });
    fill(status, 'Searching…');
    fill(end);
    const matches = () => `${number(found.size)} ${found.size === 1 ? 'match' : 'matches'}`;
    try {
      while (found.size < wanted) {
        const request = { text, prefix: btoa(prefix), in_values: inValues, cursor };
        const slice = await post('console/api/search', request, signal);
        slice.matches.forEach(add);
        total = Math.max(total, slice.remaining + 1);
        progress.value = Math.max(progress.value, 1 - slice.remaining / total);
        cursor = slice.cursor;
        if (cursor) continue;
        fill(status, `${matches()} at revision ${number(slice.revision)}`);
        control.hidden = progress.hidden = true;
        return (
          found.size ||
          fill(
            end,
            empty(
              'Nothing found',
              `No ${inValues ? 'key or value' : 'key'} that you may read here contains “${text}”.`,
              /[A-Z]/.test(text) && ' A text with capital letters must match exactly.',
            ),
          )
        );
      }
      fill(status, `Paused after ${matches()}`);
    } catch (error) {
      fill(status, `${signal.aborted ? 'Cancelled' : 'Stopped'} after ${matches()}`);
      fill(end, !signal.aborted && problem(error, page.reload));
    }
    Object.assign(control, { textContent: 'Continue', onclick: run });
  };
  run();
  return h('div', { class: 'stack' }, h('div', { class: 'progress' }, status, progress, control), list, end);
}
