// The search on the server. It asks for one slice after the other, until the user cancels or enough is found.

import { post, read } from './api.js';
import { fill, h } from './dom.js';
import { excerpt, number, printable } from './format.js';
import { isKubernetes, isSecret, oneLine } from './kubernetes.js';
import { loadSchema, objectOf } from './reveal.js';
import { yaml } from './value.js';
import { button, empty, keyLink, problem } from './widgets.js';

/** The search pauses after this many new matches. */
const MATCHES_AT_ONCE = 200;
/** Characters of a decoded line that are shown on each side of a match. */
const CONTEXT_CHARACTERS = 80;

/** Finds the text as the server does. @param {string} shown @param {string} text */
const position = (shown, text) =>
  (/[A-Z]/.test(text) ? shown : shown.replace(/[A-Z]/g, (letter) => letter.toLowerCase())).indexOf(text);

/**
 * The name of a Kubernetes object, and its first field that has the text.
 * @param {{key: string, revision: number}} range
 * @param {string} text
 * @param {AbortSignal} signal
 */
async function decodedExcerpt(range, text, signal) {
  const bytes = atob((await read(range, signal)).kvs?.[0].value ?? '');
  await loadSchema();
  const line = yaml(objectOf(bytes) ?? '')
    .find((line) => position(line, text) >= 0)
    ?.trim();
  if (!line) return oneLine(bytes);
  const at = position(line, text);
  const part = line.slice(Math.max(0, at - CONTEXT_CHARACTERS), at + text.length + CONTEXT_CHARACTERS);
  return [oneLine(bytes), ' · ', marked(part, text)];
}

/** Marks the first place that has the text. @param {string} shown @param {string} text */
function marked(shown, text) {
  const at = position(shown, text);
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
  /** Objects are read one at a time, because each may be large. */
  let decoding = Promise.resolve();

  /** @param {Match} match @param {number} revision */
  const add = (match, revision) => {
    const { key } = match;
    if (found.has(key)) return;
    found.add(key);
    const name = keyLink(atob(key));
    fill(name, marked(printable(atob(key)), text));
    const [head, value] = [atob(match.head), h('div', { class: 'mono muted' })];
    list.append(h('li', {}, name, match.excerpt && value));
    if (!match.excerpt) return;
    if (isSecret(head)) return fill(value, 'Secret (hidden)');
    if (!isKubernetes(head)) return fill(value, marked(excerpt(atob(match.excerpt)), text));
    fill(value, 'Kubernetes object');
    decoding = decoding
      .then(async () => fill(value, await decodedExcerpt({ key, revision }, text, page.signal)))
      .catch((error) => fill(value, `This Kubernetes object could not be read: ${error.message}`));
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
        slice.matches.forEach((match) => add(match, slice.revision));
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
