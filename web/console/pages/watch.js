// The changes below a prefix as they happen.

import { ApiError, open, post, read } from '../api.js';
import { diff } from '../diff.js';
import { fill, h, update } from '../dom.js';
import { valueOf } from '../editor.js';
import { clock, count, link, number, parseKey, printable, withPrefix } from '../format.js';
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

/** The newest changes that are kept, and those of them that are shown at first. */
const CHANGES_KEPT_MAX = 2000,
  CHANGES_AT_ONCE = 100;
/** With the parameter `steps`, the watch pauses at the first revision after this many changes. */
const STEP_CHANGES = 1000;
/** Bytes of each value that are kept for the filter. */
const VALUE_BYTES_MAX = 1024;
const DRAW_MS = 250,
  RECONNECT_MS = 1000;

/** @typedef {{at: number, revision: number, isDelete: boolean, key: Bytes, value: Bytes}} Seen */
/**
 * @typedef {object} Progress
 * @property {Seen[]} seen Oldest first.
 * @property {number} received The number of all changes, with those that `seen` has dropped.
 * @property {number} first The revision of the first change.
 * @property {number} next The first revision that was not received; 0 until it is known.
 */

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
  const [state, resume, list, errors] = [
    h('span', { role: 'status' }),
    h('span'),
    h('div', { class: 'stack' }),
    h('div'),
  ];
  const progress = (page.kept.watch ??= {
    seen: [],
    received: 0,
    first: 0,
    next: Number(fromInput.value) || 0,
  });
  let [running, isDue, shownMax, stepEnd] = [new AbortController(), false, CHANGES_AT_ONCE, Infinity];

  const showMore = () => {
    shownMax *= 4;
    draw();
  };

  const draw = () => {
    isDue = false;
    const { seen, received, first, next } = progress;
    const wanted = parseKey(filter.value);
    const matching = seen.filter(({ key, value }) => key.includes(wanted) || value.includes(wanted));
    const replay = link('watch', { prefix: printable(prefix), from: `${first}`, steps: '1' });
    update(resume, next > 0 && muted('Resume from revision ', code(next)));
    update(list, [
      matching.length > shownMax &&
        h(
          'div',
          { class: 'spread' },
          muted(`The newest ${number(shownMax)} of ${count(matching.length, 'change')} are shown.`),
          button('Show more', showMore),
        ),
      received > seen.length &&
        h(
          'div',
          { class: 'spread' },
          muted(`This page has dropped the oldest ${count(received - seen.length, 'change')}.`),
          h('a', { class: 'button', href: replay }, 'Replay in steps'),
        ),
      matching.length > 0
        ? table(
            ['Received', '>Revision', 'Change', 'Key', 'Value'],
            matching
              .slice(-shownMax)
              .reverse()
              .map((change) => row(page, change)),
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
    ]);
  };

  /** @param {WatchResponse} response */
  const receive = ({ header, created, events = [] }) => {
    if (created) progress.next ||= Number(header.revision) + 1;
    // A progress notification: the watch has delivered every change up to its revision.
    else if (events.length === 0) progress.next = Math.max(progress.next, Number(header.revision) + 1);
    for (const { type, kv } of events) {
      const revision = Number(kv.mod_revision);
      // A watch can resume only at the beginning of a revision.
      if (progress.received >= stepEnd && revision >= progress.next) {
        fill(errors, callout('accent', 'This step is complete', 'Press Resume for the next changes.'));
        pause();
        break;
      }
      const value = atob((kv.value ?? '').slice(0, ((VALUE_BYTES_MAX / 3) * 4) & ~3));
      progress.seen.push({ at: Date.now(), revision, isDelete: Boolean(type), key: atob(kv.key), value });
      progress.received++;
      progress.first ||= revision;
      progress.next = revision + 1;
    }
    progress.seen = progress.seen.slice(-CHANGES_KEPT_MAX);
    if (!isDue) setTimeout(draw, DRAW_MS);
    isDue = true;
  };

  /** Returns why the server has ended the watch. @param {AbortSignal} signal */
  const follow = async (signal) => {
    // A watch reports a missing permission and an expired login only as texts, unlike a read.
    await post('v3/kv/range', { ...withPrefix(prefix), count_only: true, serializable: true }, signal);
    const create_request = { ...withPrefix(prefix), start_revision: progress.next, progress_notify: true };
    for await (const response of responses(await open('v3/watch', { create_request }, signal, false))) {
      // Lines that have arrived before a pause belong to no running watch.
      signal.throwIfAborted();
      if (response.canceled) return response;
      update(state, badge('good', 'live'));
      receive(response);
    }
  };

  const run = async () => {
    const signal = AbortSignal.any([page.signal, (running = new AbortController()).signal]);
    Object.assign(toggle, { textContent: 'Pause', onclick: pause });
    fill(errors);
    if (page.params.has('steps')) stepEnd = progress.received + STEP_CHANGES;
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
        progress.next = Number(compact_revision);
        pause();
      } catch (error) {
        if (signal.aborted) return;
        // A member that has restarted answers with 503 until it has caught up with a leader.
        if (error instanceof ApiError && [0, 503].includes(error.status)) {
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

/** @param {Page} page @param {Seen} change */
const row = (page, { at, revision, isDelete, key, value }) => [
  h('span', { class: 'time' }, clock(at)),
  number(revision),
  isDelete ? badge('bad', 'delete') : badge('good', 'put'),
  keyLink(key),
  !isDelete && [
    h('span', { class: 'mono muted' }, oneLine(value)),
    (isKubernetes(value) || isSecret(value)) && [' ', button('View', () => view(page, key, revision))],
  ],
];

/**
 * Shows a change and the whole value, of which the page keeps only the start.
 * @param {Page} page
 * @param {Bytes} key
 * @param {number} revision
 */
async function view(page, key, revision) {
  const valueAt = async (/** @type {number} */ revision) =>
    valueOf((await read({ key: btoa(key), revision })).kvs?.[0]);
  // The revision before may be compacted.
  const before = await valueAt(revision - 1).catch(() => null);
  const body = await valueAt(revision).then(
    (after) => [before !== null && diff(before, after), viewer(after ?? '')],
    problem,
  );
  ask(page, {
    title: `Revision ${number(revision)}`,
    body: [h('p', {}, code(printable(key))), body],
    isWide: true,
  });
}
