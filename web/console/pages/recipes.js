// Queues and services, in the layout of `quorate queue` and `quorate service`.

import { ApiError, explain, post, read } from '../api.js';
import { h } from '../dom.js';
import { count, fromText, link, number, parseKey, printable, toText, withPrefix } from '../format.js';
import { oneLine } from '../kubernetes.js';
import { badge, code, empty, heading, keyLink, muted, section, table } from '../widgets.js';
import { remaining, remainingOf, revokeButton } from './leases.js';

/** Queues or services on one page, and the jobs or addresses that are shown of each. */
const NAMES_MAX = 10,
  ROWS_MAX = 20;

/** Claims that are read of a queue. Only the value of a claim tells whether it is a delay. */
const CLAIMS_MAX = 5000;
/** @param {{value?: string}} claim */
const isDelay = (claim) => claim.value === btoa('delayed');

/** Requests with which a page looks for queues. */
const SCANS_MAX = 50;
/** The name of a queue may have slashes, so only the end of a key shows its queue. */
const QUEUE_KEY = /^(queues\/[^]+\/)(?:condition|(jobs|claims|starts|returns|dead)\/\d{5}\/\d+-[0-9a-f]+)$/;

/** @typedef {(from: Bytes, signal: AbortSignal) => Promise<{all: Bytes[], next: Bytes | null}>} Finder */

/** @type {Finder} */
async function findServices(from, signal) {
  const { children, next } = await post(
    'console/api/keys',
    { prefix: btoa('services/'), from: btoa(from) },
    signal,
  );
  const all = children.flatMap((child) => ('prefix' in child ? [atob(child.prefix)] : []));
  return { all: all.slice(0, NAMES_MAX), next: all[NAMES_MAX] ?? (next && atob(next)) };
}

/** @type {Finder} */
async function findQueues(from, signal) {
  /** @type {Set<Bytes>} */
  const all = new Set();
  for (let scans = 0; scans < SCANS_MAX; scans++) {
    const request = { prefix: btoa('queues/'), flat: true, from: btoa(from) };
    const { children, next } = await post('console/api/keys', request, signal);
    for (const key of children.map((child) => ('key' in child ? atob(child.key) : ''))) {
      const [, folder] = QUEUE_KEY.exec(key) ?? [];
      if (folder && !all.has(folder) && all.size === NAMES_MAX) return { all: [...all], next: key };
      if (folder) all.add(folder);
    }
    if (next === null) return { all: [...all], next };
    // Skips the remaining keys of this kind in a queue that is known.
    const [, folder, part] = QUEUE_KEY.exec(atob(next)) ?? [];
    from = part && all.has(folder) ? `${folder}${part}/:` : atob(next);
  }
  return { all: [...all], next: from };
}

/**
 * One section for each folder that `find` returns.
 * @param {Page} page
 * @param {{name: string, find: Finder, none: Content, show: (folder: Bytes) => Promise<Content>}} kind
 */
function folders(page, { name, find, none, show }) {
  const from = page.params.get('from');
  return page.live(async () => {
    const { all, next } = await find(parseKey(from), page.signal);
    const sections = await Promise.all(
      all.map(async (folder) =>
        section(
          h('span', { class: 'mono' }, printable(folder.slice(`${name}/`.length, -1))),
          await show(folder),
        ),
      ),
    );
    return [
      all.length > 0 || next ? sections : none,
      h(
        'div',
        { class: 'actions' },
        from && h('a', { class: 'button', href: link(name) }, 'First page'),
        next && h('a', { class: 'button', href: link(name, { from: printable(next) }) }, 'Next page'),
      ),
    ];
  });
}

/** @param {number} all */
const more = (all) => all > ROWS_MAX && muted(`${number(all - ROWS_MAX)} more are not shown.`);

/** The keys that begin with a priority. Others belong to a queue such as `NAME/jobs`. @param {Bytes} folder */
const numbered = (folder) => ({ key: btoa(`${folder}0`), range_end: btoa(`${folder}:`) });

/** Checks a condition as `quorate queue pop` does. @param {Bytes} value @param {number} all @param {AbortSignal} signal */
async function describeCondition(value, all, signal) {
  /** @type {(isMet: boolean, ...goal: Content[]) => Content} */
  const until = (isMet, ...goal) => [isMet ? 'The condition is met: ' : 'Consumers wait until ', goal, '.'];
  try {
    const { jobs, key, closed } = JSON.parse(toText(value) ?? '');
    if (typeof jobs === 'number') return until(all >= jobs, `the queue has ${count(jobs, 'job')} or more`);
    if (typeof key !== 'string') return closed && until(false, 'the queue is opened again');
    const { kvs } = await read({ key: btoa(fromText(key)), keys_only: true }, signal);
    return until(Boolean(kvs), keyLink(fromText(key)), ' exists');
  } catch (error) {
    if (error instanceof ApiError && !explain(error).isDenied) throw error;
    return ['The console cannot check the condition ', code(oneLine(value)), '.'];
  }
}

/** @param {Awaited<ReturnType<typeof read>>} claims */
function describeClaims({ kvs = [], count: all = '0' }) {
  if (Number(all) > kvs.length) return `${number(all)} claimed or delayed`;
  const delayed = kvs.filter(isDelay).length;
  return `${number(kvs.length - delayed)} claimed${delayed > 0 ? `, ${number(delayed)} delayed` : ''}`;
}

/** @param {Bytes} folder @param {{key: string, value?: string}[]} shown @param {number} all */
function deadLetters(folder, shown, all) {
  const rows = shown.map(({ key, value = '' }) => [
    keyLink(atob(key), oneLine(atob(value)) || 'empty job'),
    code(printable(atob(key).slice(`${folder}dead/`.length))),
  ]);
  return [
    h(
      'p',
      {},
      badge('bad', count(all, 'dead letter')),
      muted(
        ' No consumer gets a job that has used all its attempts. ',
        code('quorate queue retry'),
        ' returns it.',
      ),
    ),
    table(['Dead letter', 'ID'], rows),
    more(all),
  ];
}

/** @param {Page} page */
export function queues(page) {
  const { signal } = page;
  /** @param {Bytes} folder */
  const show = async (folder) => {
    const [jobs, claims, dead, condition] = await Promise.all([
      read({ ...numbered(`${folder}jobs/`), limit: ROWS_MAX }, signal),
      read({ ...numbered(`${folder}claims/`), limit: CLAIMS_MAX }, signal),
      read({ ...numbered(`${folder}dead/`), limit: ROWS_MAX }, signal),
      read({ key: btoa(`${folder}condition`) }, signal),
    ]);
    const rows = await Promise.all(
      (jobs.kvs ?? []).map(async ({ key, value = '' }) => {
        const place = atob(key).slice(`${folder}jobs/`.length);
        const claim = claims.kvs?.find((claim) => atob(claim.key) === `${folder}claims/${place}`);
        const lease = claim?.lease;
        const isDelayed = claim && isDelay(claim);
        const state = isDelayed ? muted('delayed') : badge('good', 'claimed');
        return [
          keyLink(atob(key), oneLine(atob(value)) || 'empty job'),
          number(parseInt(place, 10) || 0),
          lease ? [state, muted(' ', remaining(await remainingOf(lease, signal)), ' left')] : 'waits',
          lease &&
            !isDelayed &&
            revokeButton(page, lease, 'The job is handed out again, but its consumer may keep running.'),
        ];
      }),
    );
    const all = Number(jobs.count ?? 0);
    const buried = Number(dead.count ?? 0);
    return [
      h(
        'p',
        { class: 'muted' },
        `${count(all, 'job')}, ${describeClaims(claims)}.`,
        condition.kvs && [' ', await describeCondition(atob(condition.kvs[0].value ?? ''), all, signal)],
      ),
      all > 0 && table(['Job', 'Priority', 'State', 'Action'], rows),
      more(all),
      buried > 0 && deadLetters(folder, dead.kvs ?? [], buried),
    ];
  };
  const none = empty('There are no queues', 'Add a job with ', code('quorate queue push NAME JOB'), '.');
  return [
    heading('Queues', 'Jobs in the order in which consumers get them.'),
    folders(page, { name: 'queues', find: findQueues, none, show }),
  ];
}

/** @param {Page} page */
export function services(page) {
  /** @param {Bytes} folder */
  const show = async (folder) => {
    const { kvs = [], count: all = 0 } = await read({ ...withPrefix(folder), limit: ROWS_MAX }, page.signal);
    const rows = await Promise.all(
      kvs.map(async ({ key, value = '', lease }) => [
        keyLink(atob(key), printable(atob(key).slice(folder.length))),
        /"weight":\s*(\d+)/.exec(atob(value))?.[1] ?? muted('none'),
        lease ? remaining(await remainingOf(lease, page.signal)) : muted('never expires'),
        lease && revokeButton(page, lease, 'A service that still runs registers again.'),
      ]),
    );
    return [table(['Address', 'Weight', 'Time left', 'Action'], rows), more(Number(all))];
  };
  const none = empty(
    'No service is registered',
    'Register one with ',
    code('quorate service register NAME ADDRESS'),
    '.',
  );
  return [
    heading('Services', 'An address stays while its process renews its lease.'),
    folders(page, { name: 'services', find: findServices, none, show }),
  ];
}
