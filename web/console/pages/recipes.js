// Queues and services, in the layout of `quorate queue` and `quorate service`.

import { post, read } from '../api.js';
import { h } from '../dom.js';
import { count, link, number, parseKey, printable, withPrefix } from '../format.js';
import { oneLine } from '../kubernetes.js';
import { badge, code, empty, heading, keyLink, muted, section, table } from '../widgets.js';
import { remaining, remainingOf, revokeButton } from './leases.js';

/** Queues or services on one page, and the jobs or addresses that are shown of each. */
const NAMES_MAX = 10,
  ROWS_MAX = 20;

/**
 * One section for each folder below `root`.
 * @param {Page} page
 * @param {{name: string, root: Bytes, none: Content, show: (folder: Bytes) => Promise<Content>}} kind
 */
function folders(page, { name, root, none, show }) {
  const from = page.params.get('from');
  return page.live(async () => {
    const request = { prefix: btoa(root), from: btoa(parseKey(from)) };
    const { children, next: rest } = await post('console/api/keys', request, page.signal);
    const all = children.flatMap((child) => ('prefix' in child ? [atob(child.prefix)] : []));
    const sections = await Promise.all(
      all
        .slice(0, NAMES_MAX)
        .map(async (folder) =>
          section(h('span', { class: 'mono' }, printable(folder.slice(root.length, -1))), await show(folder)),
        ),
    );
    const next = all[NAMES_MAX] ?? (rest && atob(rest));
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

/** @param {Page} page */
export function queues(page) {
  const { signal } = page;
  /** @param {Bytes} folder */
  const show = async (folder) => {
    const [jobs, claims, condition] = await Promise.all([
      read({ ...withPrefix(`${folder}jobs/`), limit: ROWS_MAX }, signal),
      read({ ...withPrefix(`${folder}claims/`), limit: ROWS_MAX }, signal),
      read({ key: btoa(`${folder}condition`) }, signal),
    ]);
    const rows = await Promise.all(
      (jobs.kvs ?? []).map(async ({ key, value = '' }) => {
        const place = atob(key).slice(`${folder}jobs/`.length);
        const lease = claims.kvs?.find((claim) => atob(claim.key) === `${folder}claims/${place}`)?.lease;
        return [
          keyLink(atob(key), oneLine(atob(value)) || 'empty job'),
          number(parseInt(place, 10) || 0),
          lease
            ? [badge('good', 'claimed'), muted(' ', remaining(await remainingOf(lease, signal)), ' left')]
            : 'waits',
          lease && revokeButton(lease, 'The job is handed out again, but its consumer may keep running.'),
        ];
      }),
    );
    const all = Number(jobs.count ?? 0);
    return [
      h(
        'p',
        { class: 'muted' },
        `${count(all, 'job')}, ${number(claims.count ?? 0)} claimed.`,
        condition.kvs && [
          ' Consumers wait for the condition ',
          code(oneLine(atob(condition.kvs[0].value ?? ''))),
        ],
      ),
      all > 0 && table(['Job', 'Priority', 'State', 'Action'], rows),
      more(all),
    ];
  };
  const none = empty('There are no queues', 'Add a job with ', code('quorate queue push NAME JOB'), '.');
  return [
    heading('Queues', 'Jobs in the order in which consumers get them.'),
    folders(page, { name: 'queues', root: 'queues/', none, show }),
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
        lease && revokeButton(lease, 'A service that still runs registers again.'),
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
    folders(page, { name: 'services', root: 'services/', none, show }),
  ];
}
