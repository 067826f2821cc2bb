// Locks and elections. Both are queues of keys; the candidates of an election have values.
// The key of a lock has no value, or the description that `quorate lock` gives of itself.

import { explain, post } from '../api.js';
import { h } from '../dom.js';
import { leaseId, link, number, parseKey, printable, roughAge, toText, withPrefix } from '../format.js';
import { oneLine } from '../kubernetes.js';
import {
  badge,
  callout,
  code,
  empty,
  field,
  form,
  heading,
  input,
  keyLink,
  muted,
  section,
  table,
} from '../widgets.js';
import { remaining, revokeButton } from './leases.js';

/** The marks of the recipes end with the ID of their lease, too, but nobody waits for them. */
const MARKS = /(queues|messages|barriers)\/.+\/marks$/s;

const LOCKS = {
  name: 'locks',
  title: 'Locks',
  hasValues: false,
  first: 'holder',
  none: 'No lock is held',
  lead: 'The first client holds the lock. The others wait in the order of their arrival.',
  command: 'quorate lock NAME -- COMMAND',
  consequence: 'The client is removed from the queue, but may keep running.',
};
const ELECTIONS = {
  name: 'elections',
  title: 'Elections',
  hasValues: true,
  first: 'leader',
  none: 'No election has a candidate',
  lead: 'The first candidate leads. The others wait in the order of their arrival.',
  command: 'quorate elect NAME VALUE -- COMMAND',
  consequence: LOCKS.consequence,
};

/** @param {Page} page */
export const locks = (page) => queuesOf(page, LOCKS);
/** @param {Page} page */
export const elections = (page) => queuesOf(page, ELECTIONS);

/** @param {Page} page @param {typeof LOCKS} kind */
function queuesOf(page, kind) {
  const prefix = input({ class: 'mono', value: page.params.get('prefix') ?? '', placeholder: 'any name' });
  const request = { prefix: btoa(parseKey(prefix.value)) };
  const filter = () => {
    location.hash = link(kind.name, { prefix: prefix.value });
  };
  const list = page.live(async () => {
    const { locks: lines, is_cut, now_ms } = await post('console/api/locks', request, page.signal);
    const locks = lines.filter(({ name }) => !MARKS.test(atob(name)));
    const values = await valuesOf(locks, page);
    const valueOf = (/** @type {QueuedKey} */ { key }) => values.get(key) ?? '';
    const isCandidate = (/** @type {QueuedKey} */ key) => valueOf(key) !== '' && !processOf(valueOf(key));
    // A key with a value may have been deleted between the two requests.
    const isKnown = (/** @type {QueuedKey} */ key) => !key.has_value || values.has(key.key);
    const queues = locks.filter(
      ({ keys }) => keys.some(isKnown) && keys.some(isCandidate) === kind.hasValues,
    );
    const blockers = await blockersOf(queues, page);
    /** @param {LockQueue} queue */
    const firstPlace = ({ name, keys: [first] }) => {
      const blocker = blockers.get(name);
      if (blocker === undefined || processOf(valueOf(first))) return badge('good', kind.first);
      if (blocker === null) return muted('first of those that you may read');
      // The keys of `quorate elect` look like those of etcd's clients, but it waits only for its own queue.
      const waits = [kind.hasValues ? 'first; etcd’s clients wait for ' : 'waits for ', keyLink(blocker)];
      return muted(waits);
    };
    return [
      is_cut && callout('warn', 'The list is incomplete', 'Enter the start of a name to narrow the list.'),
      queues.length === 0 &&
        empty(
          kind.none,
          `${kind.title} appear here while `,
          code(kind.command),
          ' runs, or while a client uses etcd’s lock or election API.',
        ),
      queues.map((queue) =>
        section(h('span', { class: 'mono' }, printable(atob(queue.name))), [
          table(
            ['Place', kind.hasValues ? 'Value' : 'Client', 'Age', 'Fencing token', 'Lease', 'Action'],
            queue.keys.map((key, at) => [
              at ? muted(`waits as no. ${at}`) : firstPlace(queue),
              processOf(valueOf(key)) ??
                (valueOf(key) ? h('span', { class: 'mono' }, oneLine(valueOf(key))) : muted('unknown')),
              roughAge(key.time, now_ms),
              number(key.create_revision),
              [
                keyLink(atob(key.key), leaseId(key.lease)),
                at === 0 && muted(' · ', remaining(queue.remaining_s), ' left'),
              ],
              revokeButton(page, key.lease, kind.consequence),
            ]),
          ),
          queue.key_count > queue.keys.length &&
            muted(`${number(queue.key_count - queue.keys.length)} more wait.`),
        ]),
      ),
    ];
  });
  return [
    heading(kind.title, kind.lead),
    form(filter, field('Name begins with', prefix), h('button', {}, 'Filter')),
    list,
  ];
}

/** The process in a value that `quorate lock` has written, or `null`. @param {Bytes} value */
function processOf(value) {
  if (!value.startsWith('{"quorateLock":')) return null;
  try {
    const { host, pid, command } = JSON.parse(toText(value) ?? '').quorateLock;
    return [code(`${command ?? 'quorate lock'}`), ` on ${host}`, muted(` · PID ${pid}`)];
  } catch {
    return null;
  }
}

/** The keys of each range. @param {object[]} ranges @param {Page} page */
async function readAll(ranges, { session, signal }) {
  /** @type {KeyValue[][]} */
  const found = [];
  for (let at = 0; at < ranges.length; at += session.max_txn_ops) {
    const success = ranges
      .slice(at, at + session.max_txn_ops)
      .map((range) => ({ request_range: { ...range, serializable: true } }));
    const { responses = [] } = await post('v3/kv/txn', { success }, signal);
    found.push(...responses.map(({ response_range }) => response_range?.kvs ?? []));
  }
  return found;
}

/** @param {LockQueue[]} queues @param {Page} page */
async function valuesOf(queues, page) {
  const ranges = queues.flatMap((queue) =>
    queue.keys.filter((key) => key.has_value).map(({ key }) => ({ key })),
  );
  return new Map((await readAll(ranges, page)).flat().map(({ key, value = '' }) => [key, atob(value)]));
}

/**
 * For etcd's clients and for the server, every older key below a name is ahead in its queue: the lock `a` also
 * waits for the lock `a/b`. Returns such a key by the name of its queue, or `null` if the user may not know.
 * @param {LockQueue[]} queues
 * @param {Page} page
 * @returns {Promise<Map<string, Bytes | null | undefined>>}
 */
async function blockersOf(queues, page) {
  const ranges = queues.map(({ name, keys }) => ({
    ...withPrefix(`${atob(name)}/`),
    max_create_revision: keys[0].create_revision - 1,
    keys_only: true,
    limit: 1,
  }));
  try {
    const found = await readAll(ranges, page);
    return new Map(queues.map(({ name }, at) => [name, found[at][0] && atob(found[at][0].key)]));
  } catch (error) {
    if (!explain(error).isDenied) throw error;
    if (queues.length === 1) return new Map([[queues[0].name, null]]);
    const parts = await Promise.all(queues.map((queue) => blockersOf([queue], page)));
    return new Map(parts.flatMap((part) => [...part]));
  }
}
