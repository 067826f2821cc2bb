// Changes one key. Each change shows its difference first, and is made only if the key is still the one that
// the difference was computed from.

import { isUnchanged, post } from './api.js';
import { diff } from './diff.js';
import { h } from './dom.js';
import { fromText, hexByte, number, printable, toText } from './format.js';
import { reveal } from './reveal.js';
import { ask, attempt, button, callout, code, field, notify } from './widgets.js';

/**
 * Edits that are neither saved nor discarded, each with the state of the key from which it began. They are kept
 * only in memory, because values may be secrets.
 * @type {Map<string, {text: string, stored: KeyValue | undefined}>}
 */
const drafts = new Map();
addEventListener('beforeunload', (event) => drafts.size > 0 && event.preventDefault());

/** @param {Page} page @param {Bytes} key */
const draftName = ({ session }, key) => JSON.stringify([session.user, key]);

/** @param {Page} page @param {Bytes} key */
export const draftOf = (page, key) => drafts.get(draftName(page, key));

/** `null` if the key does not exist. @param {KeyValue | undefined} stored */
export const valueOf = (stored) => (stored ? atob(stored.value ?? '') : null);

/**
 * Asks for a confirmation, and writes the key. A key that exists keeps its lease.
 * @param {Page} page
 * @param {{key: Bytes, stored: KeyValue | undefined, value: Bytes | null, hadLease?: boolean, title: string,
 *   confirm: string}} change A value of `null` deletes the key. `hadLease`: whether a restored value had one.
 * @returns {Promise<boolean>} Whether the key was changed.
 */
export async function change(page, { key, stored, value, hadLease, title, confirm }) {
  hadLease ||= Boolean(stored?.lease);
  const name = btoa(key);
  /** @type {Content} */
  let conflict = null;
  for (;;) {
    const write =
      value === null
        ? { request_delete_range: { key: name } }
        : { request_put: { key: name, value: btoa(value), ignore_lease: Boolean(stored) } };
    const compare = [isUnchanged(name, stored?.mod_revision ?? '0')];
    /** @type {TxnResponse | undefined} */
    let done;
    const act = async () => {
      done = await post('v3/kv/txn', {
        compare,
        success: [write],
        failure: [{ request_range: { key: name } }],
      });
    };
    const forever =
      hadLease &&
      value !== null &&
      !stored?.lease &&
      callout(
        'warn',
        'This key will never expire',
        'It had a lease, but gets none now. ' +
          'If it belongs to a lock, it blocks that lock until you delete it.',
      );
    const body = [h('p', {}, code(printable(key))), forever, conflict, diff(valueOf(stored), value)];
    const isDangerous = value === null || Boolean(conflict || forever);
    await ask(page, { title, body, confirm, act, isDangerous, isWide: true });
    if (!done) return false;
    if (done.succeeded) {
      notify(`${value === null ? 'Deleted' : 'Saved'} at revision ${number(done.header.revision)}.`);
      return true;
    }
    const newer = done.responses?.[0].response_range?.kvs?.[0];
    conflict = [
      callout(
        'warn',
        'Nothing was saved',
        newer
          ? `Another client has written this key at revision ${number(newer.mod_revision)}.`
          : 'Another client has deleted this key.',
        ' Cancel to go back, or replace that change with yours.',
      ),
      h('h3', {}, 'The change of the other client'),
      diff(valueOf(stored), valueOf(newer)),
      h('h3', {}, 'Your change, applied to the key as it is now'),
    ];
    [stored, title, confirm] = [newer, 'Conflict', value === null ? 'Delete anyway' : 'Overwrite'];
  }
}

/** @param {string} text @returns {Bytes} */
function parseHex(text) {
  const digits = text.replace(/\s/g, '');
  if (/[^0-9a-f]/i.test(digits) || digits.length % 2) {
    throw new Error('The value must consist of pairs of hexadecimal digits.');
  }
  return digits.replace(/../g, (pair) => String.fromCharCode(parseInt(pair, 16)));
}

/**
 * Continues the draft if there is one. Saving it then shows the changes of other clients as a conflict.
 * @param {Page} page
 * @param {Bytes} key
 * @param {KeyValue | undefined} newest
 * @param {() => void} close Called after the user has saved or cancelled.
 */
export function editor(page, key, newest, close) {
  const [name, draft] = [draftName(page, key), draftOf(page, key)];
  const stored = draft ? draft.stored : newest;
  const before = valueOf(stored) ?? '';
  // A text field would turn carriage returns into newlines.
  const text = before.includes('\r') ? null : toText(before);
  const original =
    text ?? before.replace(/[^]/g, (byte, at) => hexByte(byte) + (at % 16 === 15 ? '\n' : ' '));
  const area = h('textarea', { class: 'mono', rows: 14, spellcheck: 'false', autocapitalize: 'off' });
  area.value = draft?.text ?? original;
  area.oninput = () =>
    area.value === original ? drafts.delete(name) : drafts.set(name, { text: area.value, stored });
  const remind = () =>
    drafts.has(name) && notify(`Your draft of ${printable(key)} is not saved. This tab keeps it.`);
  page.signal.addEventListener('abort', remind);
  const end = () => {
    drafts.delete(name);
    close();
  };
  const review = attempt(page, async () => {
    const value = text === null ? parseHex(area.value) : fromText(area.value);
    if (await change(page, { key, stored, value, title: 'Save this change?', confirm: 'Save' })) end();
  });
  setTimeout(() => area.focus());
  return h(
    'div',
    { class: 'stack' },
    draft && h('h2', {}, 'Your unsaved draft'),
    reveal([before], () => field(text === null ? 'Value in hexadecimal' : 'Value', area)),
    h('div', { class: 'actions' }, button('Review and save', review, 'primary'), button('Discard', end)),
  );
}
