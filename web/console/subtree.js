// Export, import, deletion and restoration of all keys with a prefix. Each shows a preview first, and changes
// only keys that are still as the preview has shown them.

import { post, read } from './api.js';
import { h } from './dom.js';
import { count, number, printable, size, toText, withPrefix } from './format.js';
import { entryText, FILE_BYTES_MAX, fileOf, readEntries } from './keyfile.js';
import { ask, callout, code, keyList, notify } from './widgets.js';
import { confirmWrites, LEASED, readStored } from './writer.js';

/** Size that one response of an export aims at, and its maximum number of keys. */
const PAGE_BYTES = 4 << 20;
const PAGE_KEYS_MAX = 5000;

/** @typedef {import('./writer.js').Write} Write */

const IMPORT = {
  verb: 'Import',
  done: 'Imported',
  again: 'import the file again',
  avoid: 'remove this key from the file',
};
const RESTORE = {
  verb: 'Restore',
  done: 'Restored',
  again: 'open a new preview',
  avoid: 'restore the other keys and subfolders one by one',
};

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
async function* pagesAt(prefix, revision, signal, keys_only = false) {
  for (const range = { ...withPrefix(prefix), revision, keys_only, limit: 4 }; ;) {
    const { kvs = [], more } = await read(range, signal);
    const bytes = kvs.reduce((sum, { key, value = '' }) => sum + ((key.length + value.length) * 3) / 4, 0);
    yield { kvs, bytes };
    if (!more) return;
    range.key = btoa(`${atob(kvs.at(-1)?.key ?? '')}\0`);
    range.limit = Math.min(PAGE_KEYS_MAX, 4 * range.limit, Math.ceil((PAGE_BYTES * kvs.length) / bytes));
  }
}

/** Saves the keys of one revision. @param {Page} page @param {Bytes} prefix */
export async function exportKeys(page, prefix) {
  const { revision, keys, bytes, preview } = await survey(prefix);
  if (bytes > FILE_BYTES_MAX) {
    const body = callout(
      'warn',
      `${size(bytes)} is too much for a browser`,
      `The limit is ${size(FILE_BYTES_MAX)}. Export a longer prefix, or use `,
      code('quorate snapshot save'),
      '.',
    );
    return ask(page, { title: 'Export keys', body });
  }
  const progress = h('progress', { 'aria-label': 'Exported', max: keys, value: 0 });
  const act = async () => {
    const pages = [];
    for await (const { kvs } of pagesAt(prefix, revision)) {
      pages.push(...kvs.map(entryText));
      progress.value = pages.length;
    }
    const href = URL.createObjectURL(fileOf(revision, pages));
    h('a', { href, download: `keys-${revision}.json` }).click();
    setTimeout(() => URL.revokeObjectURL(href), 60_000);
  };
  const note = h(
    'p',
    { class: 'muted' },
    'The file has keys and values, but no history. An import cannot restore leases.',
  );
  return ask(page, {
    title: 'Export keys',
    body: [preview, note, progress],
    confirm: 'Download',
    act,
    isReadOnly: true,
  });
}

/** @param {Page} page @param {Bytes} prefix */
export async function deleteKeys(page, prefix) {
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
  return ask(page, { title: 'Delete keys', body: [preview, note], confirm, act, isDangerous: true });
}

/**
 * The keys of a revision that are deleted or different now. All values are read before the first write, so a
 * compaction cannot stop a restoration halfway.
 * @param {Bytes} prefix
 * @param {number} revision
 * @param {AbortSignal} signal
 */
async function lostSince(prefix, revision, signal) {
  /** @type {Map<string, Write>} */
  const lost = new Map();
  let total = 0;
  for await (const { kvs, bytes } of pagesAt(prefix, revision, signal)) {
    if ((total += bytes) > FILE_BYTES_MAX) {
      throw new Error(
        `This folder had more than ${size(FILE_BYTES_MAX)}, the limit for a browser. ` +
          'Restore its subfolders one by one.',
      );
    }
    kvs.forEach(({ key, value = '', lease }) => lost.set(key, { key, value, hadLease: Boolean(lease) }));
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
 * Restores deleted keys. Keys with a newer value, and keys that had a lease, need the user's consent. With the
 * parameter `undo`, so do keys that the next revision has not deleted.
 * @param {Page} page
 * @param {Bytes} prefix
 * @param {number} revision
 */
export async function restoreKeys(page, prefix, revision) {
  const { lost, equal } = await lostSince(prefix, revision, page.signal);
  /** @type {Set<string>} */
  const survivors = new Set();
  if (page.params.has('undo')) {
    for await (const { kvs } of pagesAt(prefix, revision + 1, page.signal, true)) {
      kvs.forEach(({ key }) => survivors.add(key));
    }
  }
  const changed = lost.filter(({ stored }) => stored).length;
  const summary = h(
    'p',
    {},
    h('strong', {}, `${number(lost.length - changed)} deleted, ${number(changed)} changed`),
    `, ${number(equal)} equal. Keys that were added later are kept.`,
  );
  /** @type {import('./writer.js').Consent[]} */
  const consents = [
    {
      label: (keys) => `Also overwrite ${count(keys, 'newer value')}`,
      concerns: ({ stored }) => Boolean(stored),
    },
    {
      label: (keys) => `Also write ${count(keys, 'key')} of later deletions`,
      concerns: ({ key, stored }) => !stored && survivors.has(key),
    },
    LEASED,
  ];
  const title = `Restore the keys of revision ${number(revision)}`;
  return confirmWrites(page, lost, { title, summary, consents, words: RESTORE });
}

/**
 * Imports the keys of a file that have the prefix.
 * @param {Page} page
 * @param {Bytes} prefix
 * @param {File} file
 */
export async function importKeys(page, prefix, file) {
  /** @type {Write[]} */
  const all = await readEntries(file);
  const keys = all.filter(({ key }) => atob(key).startsWith(prefix));
  notify(`Comparing ${count(keys.length, 'key')} with the store…`);
  await readStored(page, keys, IMPORT);
  const changed = keys.filter(({ value, stored }) => !stored || (stored.value ?? '') !== value);
  const added = changed.filter(({ stored }) => !stored).length;
  const emptied = changed.filter(({ value, stored }) => stored && !value).length;
  const summary = [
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
  ];
  /** @type {import('./writer.js').Consent} */
  const binary = {
    label: (keys) =>
      `Also write ${count(keys, 'key')} whose name is not text. Check that the file has it in base64.`,
    concerns: ({ key, stored }) => !stored && toText(atob(key)) === null,
  };
  const job = { title: 'Import keys', summary, consents: [LEASED, binary], words: IMPORT };
  return confirmWrites(page, changed, { ...job, isDangerous: emptied > 0 });
}
