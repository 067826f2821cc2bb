// Writes many keys after a preview, for an import or a restoration. They may need several transactions, so the
// member checks all of them before the first write.

import { ApiError, explain, isUnchanged, post } from './api.js';
import { fill, h } from './dom.js';
import { count, number, printable, size } from './format.js';
import { ask, badge, keyList, KEYS_NAMED_MAX, notify } from './widgets.js';

/** Bytes of a transaction for each key, in addition to its name and value. */
const OPERATION_BYTES = 64;

/**
 * @typedef {import('./keyfile.js').Entry & {stored?: KeyValue}} Write `stored` is the key as the preview saw it.
 * @typedef {{label: (keys: number) => string, concerns: (write: Write) => boolean}} Consent A box to tick,
 *   without which its keys are left out.
 * @typedef {{verb: string, done: string, again: string, avoid: string}} Words `again` repeats the job, and
 *   `avoid` does it without a certain key.
 */

/** @type {Consent} */
export const LEASED = {
  label: (keys) =>
    `Also write ${count(keys, 'key')} that had a lease. Such keys will never expire, and may block a lock.`,
  concerns: ({ stored, hadLease }) => !stored && hadLease,
};

/** Splits keys into groups that fit into one transaction. @param {Write[]} writes @param {Session} session */
function batches(writes, { max_txn_ops, max_request_bytes }) {
  /** @type {Write[][]} */
  const all = [];
  let bytes = Infinity;
  for (const write of writes) {
    const more = 2 * write.key.length + write.value.length + OPERATION_BYTES;
    if (bytes + more > max_request_bytes || all.at(-1)?.length === max_txn_ops) (all.push([]), (bytes = 0));
    all.at(-1)?.push(write);
    bytes += more;
  }
  return all;
}

/**
 * Sends a request for each batch. If the member refuses one because of a key, halves it to name this key.
 * @param {Write[][]} all
 * @param {Words} words
 * @param {(batch: Write[]) => Promise<unknown>} request Must change nothing.
 */
async function check(all, words, request) {
  for (const batch of all) {
    await request(batch).catch(async (error) => {
      const { isDenied } = explain(error);
      if (!isDenied && !/too large|larger than/.test(error.message)) {
        throw new Error(`Nothing was written: ${error.message}.`);
      }
      const half = Math.ceil(batch.length / 2);
      if (batch.length > 1) return check([batch.slice(0, half), batch.slice(half)], words, request);
      const key = printable(atob(batch[0].key));
      throw new Error(
        isDenied
          ? `Nothing was written, because you may not read and write ${key}. Ask for a role that may, or ${words.avoid}.`
          : `Nothing was written, because ${key} with its ${size(atob(batch[0].value).length)} is too large for a ` +
              `transaction. Raise --max-request-bytes, or ${words.avoid}.`,
      );
    });
  }
}

/** Sets `stored` of each write. @param {Page} page @param {Write[]} writes @param {Words} words */
export const readStored = ({ session, signal }, writes, words) =>
  check(batches(writes, session), words, async (batch) => {
    const success = batch.map(({ key }) => ({ request_range: { key } }));
    const { responses = [] } = await post('v3/kv/txn', { success }, signal);
    batch.forEach((write, at) => (write.stored = responses[at].response_range?.kvs?.[0]));
  });

/** @param {Write} write */
const put = ({ key, value, stored }) => ({ request_put: { key, value, ignore_lease: Boolean(stored) } });

/**
 * A transaction whose condition never holds: the member checks its size and its permissions all the same.
 * @param {Write[]} batch
 * @param {Session} session
 */
async function rehearse(batch, { max_request_bytes }) {
  // The member may close the connection instead of reading a request that is far too large.
  if (atob(batch[0].value).length > max_request_bytes) throw new ApiError(400, 'request is too large');
  const compare = batch.map(({ key }) => ({ key, target: 'MOD', result: 'LESS', mod_revision: -1 }));
  // Several keys are in one batch only if they fit.
  const success = batch.map((write) => put(batch.length > 1 ? { ...write, value: '' } : write));
  await post('v3/kv/txn', { compare, success });
}

/**
 * Writes keys that are still as in `stored`. A second call continues after the keys that `progress` counts.
 * @param {Write[]} writes
 * @param {Session} session
 * @param {HTMLProgressElement} progress
 * @param {Words} words
 */
async function writeAll(writes, session, progress, words) {
  const stop = (/** @type {string} */ reason, next = '') => {
    const done = `At least ${number(progress.value)} of ${count(writes.length, 'key')} were written`;
    throw new Error(`${reason}. ${done}. ${next} ${words.again} to add the remaining keys.`);
  };
  for (const batch of batches(writes.slice(progress.value), session)) {
    const compare = batch.map(({ key, stored }) => isUnchanged(key, stored?.mod_revision ?? '0'));
    const { succeeded } = await post('v3/kv/txn', { compare, success: batch.map(put) }).catch((error) =>
      stop(error.message, 'The Cluster page may name the cause. Once it is removed,'),
    );
    if (!succeeded) stop('A key was written after this preview', 'Cancel, and');
    progress.value += batch.length;
  }
  notify(`${words.done} ${count(writes.length, 'key')}.`);
}

/**
 * Shows the keys, and writes them after a confirmation.
 * @param {Page} page
 * @param {Write[]} writes
 * @param {{title: string, summary: Content, consents: Consent[], words: Words, isDangerous?: boolean}} job
 */
export function confirmWrites(page, writes, { title, summary, consents, words, isDangerous }) {
  const boxes = consents
    .map(({ label, concerns }) => ({ label, concerns, keys: writes.filter(concerns).length }))
    .filter(({ keys }) => keys > 0)
    .map((consent) => ({ ...consent, box: h('input', { type: 'checkbox', onchange: () => show() }) }));
  const chosen = () =>
    writes.filter((write) => boxes.every(({ box, concerns }) => box.checked || !concerns(write)));
  const [list, progress] = [
    h('div', { class: 'stack' }),
    h('progress', { 'aria-label': words.done, value: 0 }),
  ];
  const show = () => {
    const keys = chosen().sort((a, b) => Number(!a.stored) - Number(!b.stored));
    const named = keys
      .slice(0, KEYS_NAMED_MAX)
      .map(({ key, stored }) => [
        stored ? badge('warn', 'overwrite') : badge('good', 'create'),
        ' ',
        printable(atob(key)),
      ]);
    progress.max = keys.length || 1;
    fill(
      list,
      h('p', { role: 'status' }, `${count(keys.length, 'key')} will be written.`),
      keys.length > 0 && keyList(named, keys.length),
    );
  };
  show();
  let hasBegun = false;
  const act = async () => {
    const [keys, { session }] = [chosen(), page];
    boxes.forEach(({ box }) => (box.disabled = true));
    try {
      if (!hasBegun) await check(batches(keys, session), words, (batch) => rehearse(batch, session));
      hasBegun = true;
      await writeAll(keys, session, progress, words);
    } finally {
      // `progress` counts in the list of the chosen keys, so this list must not change after the first write.
      boxes.forEach(({ box }) => (box.disabled = hasBegun));
    }
  };
  const body = [
    summary,
    boxes.map(({ box, label, keys }) => h('label', { class: 'check' }, box, label(keys))),
    writes.length > 0 && [list, progress],
  ];
  return ask(page, { title, body, confirm: writes.length > 0 ? words.verb : undefined, act, isDangerous });
}
