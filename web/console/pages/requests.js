// Slow requests, refusals and connected clients of this member.

import { post } from '../api.js';
import { h } from '../dom.js';
import { clock, duration, memberName, number } from '../format.js';
import { badge, bar, code, empty, heading, muted, section, table } from '../widgets.js';

/** @type {[keyof Phases, string, import('../widgets.js').Tone][]} */
const PHASES = [
  ['queue_ms', 'queue', 'muted'],
  ['fsync_ms', 'fsync', 'warn'],
  ['replicate_ms', 'replicate', 'accent'],
  ['apply_ms', 'apply', 'good'],
];

/** @param {SlowRequest} request */
function phases({ phases, took_ms, kind }) {
  if (!phases) return muted('The client left before the response.');
  // A read waits for the leader's confirmation instead of replication.
  /** @type {Record<string, string>} */
  const names = /^Range|Read/.test(kind) ? { replicate: 'confirm', apply: 'read' } : {};
  const spent = PHASES.filter(([phase]) => phases[phase] > 0);
  return [
    spent.map(([phase, name, tone]) =>
      h('span', { class: `phase ${tone}` }, `${names[name] ?? name} ${duration(phases[phase])}`),
    ),
    bar(
      ...spent.map(
        ([phase, , tone]) => /** @type {[typeof tone, number]} */ ([tone, phases[phase] / took_ms]),
      ),
    ),
  ];
}

/** @param {Page} page */
export function requests(page) {
  const lead =
    `Requests to ${memberName(page.session, page.session.member)} since its start. ` +
    'Other members list their own requests.';
  return [
    heading('Requests', lead),
    page.live(async () => {
      const found = await post('console/api/requests', {}, page.signal);
      const { slow, refused_by_limit, refused_by_client, clients, client_count } = found;
      const time = (/** @type {number} */ ms) => h('span', { class: 'time' }, clock(ms));
      return [
        section(
          'Slow requests',
          slow.length === 0
            ? empty(
                'No request was slow',
                `A request appears here if it takes over ${duration(found.slow_after_ms)} (`,
                code('--warning-unary-request-duration'),
                ').',
              )
            : table(
                ['Time', 'Request', 'Client', '>Took', 'Phases'],
                slow.map((request) => [
                  time(request.at_ms),
                  [
                    request.kind,
                    ' ',
                    h('span', { class: 'mono' }, request.key),
                    ' ',
                    request.outcome !== 'succeeded' && badge('bad', request.outcome),
                  ],
                  request.client,
                  duration(request.took_ms),
                  phases(request),
                ]),
              ),
          slow.length > 0 && muted('These are the latest that were logged. The timeline counts all.'),
        ),
        section(
          'Refused because of a limit',
          refused_by_limit.length === 0
            ? empty('No request was refused', 'No client has reached a limit of this member.')
            : h(
                'div',
                { class: 'pair' },
                table(
                  ['Limit', '>Refused'],
                  refused_by_limit.map(({ limit, count }) => [code(limit), number(count)]),
                ),
                table(
                  ['Client', 'Limit', '>Refused', 'Last'],
                  refused_by_client
                    .toSorted((a, b) => b.count - a.count)
                    .map(({ client, limit, count, last_ms }) => [
                      client,
                      code(limit),
                      number(count),
                      time(last_ms),
                    ]),
                ),
              ),
        ),
        section(
          'Connected clients',
          table(
            ['Client', '>Connections', '>Open calls'],
            clients.map(({ client, connections, rpcs }) => [client, number(connections), number(rpcs)]),
          ),
          client_count > clients.length &&
            muted(`${number(client_count - clients.length)} more are connected.`),
        ),
      ];
    }),
  ];
}
