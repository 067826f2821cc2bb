// The changes below a prefix as they happen.

import { ApiError, open, post, read } from '../api.js';
import { diff } from '../diff.js';
import { fill, h, update } from '../dom.js';
import { valueOf } from '../editor.js';
import { clock, link, number, parseKey, printable, withPrefix } from '../format.js';
import { isKubernetes, isSecret, oneLine } from '../kubernetes.js';
import { viewer } from '../value.js';
import {
  ask,
  badge,
  button,
  callout,
  code,
  empty,
  field,
  form,
  heading,
  input,
  keyLink,
  muted,
  problem,
  table,
} from '../widgets.js';

/** The newest changes that are kept, and those of them that are shown. */
const CHANGES_KEPT_MAX = 2000,
  CHANGES_SHOWN_MAX = 100;
/** Bytes of each value that are kept for the filter. */
const VALUE_BYTES_MAX = 1024;
const DRAW_MS = 250,
  RECONNECT_MS = 1000;

/** @typedef {{at: number, revision: number, isDelete: boolean, key: Bytes, value: Bytes}} Seen */

/** The responses of a stream: one line of JSON each. @param {Response} response */
async function* responses(response) {
  const reader = /** @type {ReadableStream} */ (response.body)
    .pipeThrough(new TextDecoderStream())
    .getReader();
  for (let rest = ''; ;) {
    const { value, done } = await reader.read().catch(() => ({ value: '', done: true }));
    if (done) throw new ApiError(0, 'the stream has ended');
    const lines = value.split('\n');
    lines[0] = rest + lines[0];
    rest = lines.pop() ?? '';
    for (const { result, error } of lines.map((line) => JSON.parse(line))) {
      if (error) throw new ApiError(0, error.message);
      yield /** @type {WatchResponse} */ (result);
    }
  }
}

/** @param {Page} page */
export function watch(page) {
  const prefix = parseKey(page.params.get('prefix'));
  const [prefixInput, fromInput] = [
    input({ class: 'mono', value: printable(prefix), placeholder: 'all keys' }),
    input({
      inputmode: 'numeric',
      pattern: '[0-9]*',
      value: page.params.get('from') ?? '',
      placeholder: 'now',
    }),
  ];
  const filter = input({ type: 'search', placeholder: 'text in key or value', oninput: () => draw() });
  const [state, resume, list, errors] = [h('span', { role: 'status' }), h('span'), h('div'), h('div')];
  /** @type {Seen[]} Oldest first. */ let seen = [];
  /** The first revision that is not in `seen`; 0 until it is known. */
  let next = Number(fromInput.value) || 0;
  let [running, isDue] = [new AbortController(), false];

  const draw = () => {
    isDue = false;
    const wanted = parseKey(filter.value);
    const shown = seen.filter(({ key, value }) => key.includes(wanted) || value.includes(wanted));
    update(resume, next > 0 && muted('Resume from revision ', code(next)));
    update(
      list,
      shown.length > 0
        ? table(
            ['Received', '>Revision', 'Change', 'Key', 'Value'],
            shown.slice(-CHANGES_SHOWN_MAX).reverse().map(row),
          )
        : seen.length > 0
          ? empty(
              'No change matches the filter',
              `It searches the last ${number(seen.length)} changes, and the first KiB of each value.`,
            )
          : empty(
              'No changes yet',
              'Changes appear here as they happen. Enter a revision to see earlier ones.',
            ),
    );
  };

  /** @param {WatchResponse} response */
  const receive = ({ header, created, events = [] }) => {
    if (created) next ||= Number(header.revision) + 1;
    // A progress notification: the watch has delivered every change up to its revision.
    else if (events.length === 0) next = Math.max(next, Number(header.revision) + 1);
    for (const { type, kv } of events.slice(-CHANGES_KEPT_MAX)) {
      const value = atob((kv.value ?? '').slice(0, ((VALUE_BYTES_MAX / 3) * 4) & ~3));
      seen.push({
        at: Date.now(),
        revision: Number(kv.mod_revision),
        isDelete: Boolean(type),
        key: atob(kv.key),
        value,
      });
      next = Number(kv.mod_revision) + 1;
    }
    seen = seen.slice(-CHANGES_KEPT_MAX);
    if (!isDue) setTimeout(draw, DRAW_MS);
    isDue = true;
  };

  /** Returns why the server has ended the watch. @param {AbortSignal} signal */
  const follow = async (signal) => {
    // A watch reports a missing permission and an expired login only as texts, unlike a read.
    await post('v3/kv/range', { ...withPrefix(prefix), count_only: true, serializable: true }, signal);
    const create_request = { ...withPrefix(prefix), start_revision: next, progress_notify: true };
    for await (const response of responses(await open('v3/watch', { create_request }, signal, false))) {
      if (response.canceled) return response;
      update(state, badge('good', 'live'));
      receive(response);
    }
  };

  const run = async () => {
    const signal = AbortSignal.any([page.signal, (running = new AbortController()).signal]);
    Object.assign(toggle, { textContent: 'Pause', onclick: pause });
    fill(errors);
    while (!signal.aborted) {
      try {
        const { compact_revision, cancel_reason } = (await follow(signal)) ?? {};
        if (!compact_revision) throw new ApiError(400, cancel_reason ?? 'the watch was cancelled');
        fill(
          errors,
          callout(
            'warn',
            `The changes before revision ${number(compact_revision)} are compacted`,
            'This page may have missed changes. Press Resume to continue from the oldest one left.',
          ),
        );
        next = Number(compact_revision);
        pause();
      } catch (error) {
        if (signal.aborted) return;
        if (error instanceof ApiError && error.status === 0) {
          update(state, badge('warn', 'reconnecting'));
          await new Promise((resolve) => setTimeout(resolve, RECONNECT_MS));
        } else {
          fill(errors, problem(error));
          pause();
        }
      }
    }
  };

  // A pause closes the stream. The store keeps the changes, so the page needs no buffer.
  const pause = () => {
    running.abort();
    Object.assign(toggle, { textContent: 'Resume', onclick: run });
    update(state, badge('muted', 'paused'));
    draw();
  };
  const toggle = button('Pause', pause);
  const start = () => {
    location.hash = link('watch', { prefix: prefixInput.value, from: fromInput.value });
  };
  run();
  draw();
  return [
    heading('Watch', 'Changes of keys as they happen, newest first.'),
    form(start, field('Prefix', prefixInput), field('From revision', fromInput), h('button', {}, 'Watch')),
    h('div', { class: 'toolbar' }, field('Filter', filter), toggle),
    h('div', { class: 'spread' }, state, resume),
    errors,
    list,
  ];
}

/** @param {Seen} change */
const row = ({ at, revision, isDelete, key, value }) => [
  h('span', { class: 'time' }, clock(at)),
  number(revision),
  isDelete ? badge('bad', 'delete') : badge('good', 'put'),
  keyLink(key),
  !isDelete && [
    h('span', { class: 'mono muted' }, oneLine(value)),
    (isKubernetes(value) || isSecret(value)) && [' ', button('View', () => view(key, revision))],
  ],
];

/** Shows a change and the whole value, of which the page keeps only the start. @param {Bytes} key @param {number} revision */
async function view(key, revision) {
  const valueAt = async (/** @type {number} */ revision) =>
    valueOf((await read({ key: btoa(key), revision })).kvs?.[0]);
  // The revision before may be compacted.
  const before = await valueAt(revision - 1).catch(() => null);
  const body = await valueAt(revision).then(
    (after) => [before !== null && diff(before, after), viewer(after ?? '')],
    problem,
  );
  ask({
    title: `Revision ${number(revision)}`,
    body: [h('p', {}, code(printable(key))), body],
    isWide: true,
  });
}
