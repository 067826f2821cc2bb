// Export, import, deletion and restoration of all keys with a prefix. Each shows a preview first, and changes
// only keys that are still as the preview has shown them.

import { isUnchanged, post, read } from './api.js';
import { fill, h } from './dom.js';
import { count, number, printable, size, withPrefix } from './format.js';
import { ask, badge, callout, code, notify } from './widgets.js';

/** A browser holds the whole file in memory. */
const FILE_BYTES_MAX = 128 << 20;
/** Keys that a preview names. */
const KEYS_NAMED_MAX = 10;
/** Size that one response of an export aims at, and its maximum number of keys. */
const PAGE_BYTES = 4 << 20;
const PAGE_KEYS_MAX = 5000;
/** Bytes of a transaction for each key, in addition to its name and value. */
const OPERATION_BYTES = 64;

/** @param {Content[]} named @param {number} all */
export const keyList = (named, all) =>
  h(
    'ul',
    { class: 'keys mono' },
    named.slice(0, KEYS_NAMED_MAX).map((item) => h('li', {}, item)),
    all > KEYS_NAMED_MAX && h('li', { class: 'muted' }, `and ${number(all - KEYS_NAMED_MAX)} more`),
  );

/** @param {Bytes} prefix */
async function survey(prefix) {
  // This fails unless the user may read all keys, so the preview is complete.
  await post('v3/kv/range', { ...withPrefix(prefix), count_only: true });
  const found = await post('console/api/keys', { prefix: btoa(prefix), flat: true });
  const names = found.children.map((child) => 'key' in child && printable(atob(child.key)));
  const where = prefix ? ['with the prefix ', code(printable(prefix))] : 'in the whole store';
  const summary = h(
    'p',
    {},
    h('strong', {}, count(found.keys, 'key')),
    ` (${size(found.bytes)}) `,
    where,
    ':',
  );
  return { ...found, preview: [summary, keyList(names, found.keys)] };
}

/**
 * The keys with a prefix at one revision, in pages of about `PAGE_BYTES`.
 * @param {Bytes} prefix
 * @param {number} revision
 * @param {AbortSignal} [signal]
 */
async function* pagesAt(prefix, revision, signal) {
  for (const range = { ...withPrefix(prefix), revision, limit: 4 }; ;) {
    const { kvs = [], more } = await read(range, signal);
    const bytes = kvs.reduce((sum, { key, value = '' }) => sum + ((key.length + value.length) * 3) / 4, 0);
    yield { kvs, bytes };
    if (!more) return;
    range.key = btoa(`${atob(kvs.at(-1)?.key ?? '')}\0`);
    range.limit = Math.min(PAGE_KEYS_MAX, 4 * range.limit, Math.ceil((PAGE_BYTES * kvs.length) / bytes));
  }
}

/** Saves the keys of one revision in the format of `etcdctl get --write-out json`. @param {Bytes} prefix */
export async function exportKeys(prefix) {
  const { revision, keys, bytes, preview } = await survey(prefix);
  if (bytes > FILE_BYTES_MAX) {
    const body = callout(
      'warn',
      `${size(bytes)} is too much for a browser`,
      `The limit is ${size(FILE_BYTES_MAX)}. Export a longer prefix, or use `,
      code('quorate snapshot save'),
      '.',
    );
    return ask({ title: 'Export keys', body });
  }
  const progress = h('progress', { 'aria-label': 'Exported', max: keys, value: 0 });
  const act = async () => {
    const pages = [];
    for await (const { kvs } of pagesAt(prefix, revision)) {
      pages.push(...kvs.map(({ key, value }) => JSON.stringify({ key, value })));
      progress.value = pages.length;
    }
    const file = new Blob([`{"header":{"revision":${revision}},"kvs":[\n`, pages.join(',\n'), '\n]}\n']);
    const href = URL.createObjectURL(file);
    h('a', { href, download: `keys-${revision}.json` }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  };
  const note = h('p', { class: 'muted' }, 'The file has keys and values, but neither leases nor history.');
  return ask({ title: 'Export keys', body: [preview, note, progress], confirm: 'Download', act });
}

/** @param {Bytes} prefix */
export async function deleteKeys(prefix) {
  const { revision, keys, preview } = await survey(prefix);
  const act = async () => {
    const range = withPrefix(prefix);
    const compare = [{ ...range, target: 'MOD', result: 'LESS', mod_revision: revision + 1 }];
    const done = await post('v3/kv/txn', { compare, success: [{ request_delete_range: range }] });
    if (!done.succeeded) {
      throw new Error(
        'Keys were written here after this preview, so nothing was deleted. Open a new preview.',
      );
    }
    notify(`Deleted ${count(Number(done.responses?.[0].response_delete_range?.deleted ?? 0), 'key')}.`);
  };
  const note = h('p', { class: 'muted' }, 'The history keeps the values until the next compaction.');
  const confirm = `Delete ${count(keys, 'key')}`;
  return ask({ title: 'Delete keys', body: [preview, note], confirm, act, isDangerous: true });
}

/** @typedef {{key: string, value: string, stored?: KeyValue}} Imported Keys and values are in base64. */

/** @param {File} file @returns {Promise<Imported[]>} */
async function parse(file) {
  if (file.size > 2 * FILE_BYTES_MAX) throw new Error(`The file is larger than ${size(2 * FILE_BYTES_MAX)}.`);
  try {
    /** @type {{kvs: KeyValue[]}} */
    const { kvs } = JSON.parse(await file.text());
    // If a key occurs twice, its last value counts.
    const values = new Map(kvs.map(({ key, value = '' }) => [btoa(atob(key)), btoa(atob(value))]));
    return [...values].map(([key, value]) => ({ key, value }));
  } catch {
    throw new Error(
      'The file is neither an export of this console nor output of quorate get --write-out json.',
    );
  }
}

/**
 * Splits keys into groups that fit into one transaction.
 * @param {Imported[]} keys
 * @param {Session} session
 */
function batches(keys, { max_txn_ops, max_request_bytes }) {
  /** @type {Imported[][]} */
  const all = [];
  let bytes = Infinity;
  for (const imported of keys) {
    const more = 2 * imported.key.length + imported.value.length + OPERATION_BYTES;
    if (bytes + more > max_request_bytes || all.at(-1)?.length === max_txn_ops) (all.push([]), (bytes = 0));
    all.at(-1)?.push(imported);
    bytes += more;
  }
  return all;
}

/**
 * Writes keys that are still as in `stored`. A second call continues after the keys that `progress` counts.
 * @param {Imported[]} keys
 * @param {Session} session
 * @param {HTMLProgressElement} progress
 * @param {'Imported' | 'Restored'} verb
 * @param {string} nextStep
 */
async function write(keys, session, progress, verb, nextStep) {
  const stop = (/** @type {string} */ reason) => {
    const done = `At least ${number(progress.value)} of ${count(keys.length, 'key')} were ${verb.toLowerCase()}`;
    throw new Error(`${reason}. ${done}. ${nextStep} to add the remaining keys.`);
  };
  for (const batch of batches(keys.slice(progress.value), session)) {
    const compare = batch.map(({ key, stored }) => isUnchanged(key, stored?.mod_revision ?? '0'));
    const success = batch.map(({ key, value, stored }) => ({
      request_put: { key, value, ignore_lease: Boolean(stored) },
    }));
    const { succeeded } = await post('v3/kv/txn', { compare, success }).catch((error) => stop(error.message));
    if (!succeeded) stop('A key was written after this preview');
    progress.value += batch.length;
  }
  notify(`${verb} ${count(keys.length, 'key')}.`);
}

/**
 * The keys of a revision that are deleted or different now. All values are read before the first write, so a
 * compaction cannot stop a restoration halfway.
 * @param {Bytes} prefix
 * @param {number} revision
 * @param {AbortSignal} signal
 */
async function lostSince(prefix, revision, signal) {
  /** @type {Map<string, Imported & {lease?: string}>} */
  const lost = new Map();
  let total = 0;
  for await (const { kvs, bytes } of pagesAt(prefix, revision, signal)) {
    if ((total += bytes) > FILE_BYTES_MAX) {
      throw new Error(
        `This folder had more than ${size(FILE_BYTES_MAX)}, the limit for a browser. ` +
          'Restore its subfolders one by one.',
      );
    }
    kvs.forEach(({ key, value = '', lease }) => lost.set(key, { key, value, lease }));
    notify(`Comparing ${count(lost.size, 'key')} with the store…`);
  }
  const all = lost.size;
  const { header } = await post('v3/kv/range', { ...withPrefix(prefix), count_only: true }, signal);
  for await (const { kvs } of pagesAt(prefix, Number(header.revision), signal)) {
    for (const { key, value = '', mod_revision } of kvs) {
      const old = lost.get(key);
      if (old?.value === value) lost.delete(key);
      else if (old) old.stored = { key, mod_revision };
    }
  }
  return { lost: [...lost.values()], equal: all - lost.size };
}

/**
 * Restores deleted keys. Keys with a newer value, and keys that had a lease, need the user's consent.
 * @param {Page} page
 * @param {Bytes} prefix
 * @param {number} revision
 */
export async function restoreKeys({ session, signal }, prefix, revision) {
  const { lost, equal } = await lostSince(prefix, revision, signal);
  const changed = lost.filter(({ stored }) => stored).length;
  const leased = lost.filter(({ stored, lease }) => !stored && lease).length;
  const [overwrites, revives] = [0, 1].map(() => h('input', { type: 'checkbox', onchange: () => show() }));
  const chosen = () =>
    lost.filter(({ stored, lease }) => (stored ? overwrites.checked : !lease || revives.checked));
  const [list, progress] = [
    h('div', { class: 'stack' }),
    h('progress', { 'aria-label': 'Restored', value: 0 }),
  ];
  const show = () => {
    const keys = chosen().sort((a, b) => Number(!a.stored) - Number(!b.stored));
    const named = keys
      .slice(0, KEYS_NAMED_MAX)
      .map(({ key, stored }) => [
        stored ? badge('warn', 'overwrite') : badge('good', 'restore'),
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
  const act = () => {
    overwrites.disabled = revives.disabled = true;
    return write(chosen(), session, progress, 'Restored', 'Open a new preview');
  };
  const body = [
    h(
      'p',
      {},
      h('strong', {}, `${number(lost.length - changed)} deleted, ${number(changed)} changed`),
      `, ${number(equal)} equal. Keys that were added later are kept.`,
    ),
    changed > 0 &&
      h('label', { class: 'check' }, overwrites, `Also overwrite ${count(changed, 'newer value')}`),
    leased > 0 &&
      h(
        'label',
        { class: 'check' },
        revives,
        `Also restore ${count(leased, 'key')} that had a lease. Such keys will never expire, and may block a lock.`,
      ),
    lost.length > 0 && [list, progress],
  ];
  const confirm = lost.length > 0 ? 'Restore' : undefined;
  return ask({ title: `Restore the keys of revision ${number(revision)}`, body, confirm, act });
}

/**
 * Imports the keys of a file that have the prefix.
 * @param {Bytes} prefix
 * @param {File} file
 * @param {Session} session
 */
export async function importKeys(prefix, file, session) {
  const all = await parse(file);
  const keys = all.filter(({ key }) => atob(key).startsWith(prefix));
  notify(`Comparing ${count(keys.length, 'key')} with the store…`);
  for (const batch of batches(keys, session)) {
    const { responses = [] } = await post('v3/kv/txn', {
      success: batch.map(({ key }) => ({ request_range: { key } })),
    });
    batch.forEach((imported, at) => {
      imported.stored = responses[at].response_range?.kvs?.[0];
    });
  }
  const changed = keys.filter(({ value, stored }) => !stored || (stored.value ?? '') !== value);
  const added = changed.filter(({ stored }) => !stored).length;
  const emptied = changed.filter(({ value, stored }) => stored && !value).length;
  const progress = h('progress', { 'aria-label': 'Imported', max: changed.length || 1, value: 0 });
  const act = () => write(changed, session, progress, 'Imported', 'Import the file again');
  const named = changed
    .slice(0, KEYS_NAMED_MAX)
    .map(({ key, stored }) => [
      stored ? badge('warn', 'changed') : badge('good', 'new'),
      ' ',
      printable(atob(key)),
    ]);
  const body = [
    h(
      'p',
      {},
      h('strong', {}, `${number(added)} new, ${number(changed.length - added)} changed`),
      `, ${number(keys.length - changed.length)} equal. No key is deleted.`,
    ),
    all.length > keys.length &&
      callout(
        'warn',
        `${count(all.length - keys.length, 'key')} left out`,
        'Only keys with the prefix ',
        code(printable(prefix)),
        ' are imported here.',
      ),
    emptied > 0 &&
      callout(
        'warn',
        `${count(emptied, 'value')} would become empty`,
        'Was the file made with ',
        code('--keys-only'),
        '?',
      ),
    changed.length > 0 && [keyList(named, changed.length), progress],
  ];
  const confirm = changed.length > 0 ? `Import ${count(changed.length, 'key')}` : undefined;
  return ask({ title: 'Import keys', body, confirm, act, isDangerous: emptied > 0 });
}
