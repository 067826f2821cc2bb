// The members and the alarms.

import { post } from '../api.js';
import { h } from '../dom.js';
import { count, duration, memberName, NO_MEMBER, number, size } from '../format.js';
import { ask, badge, bar, button, callout, code, facts, heading, muted, notify } from '../widgets.js';

/** Shares of the quota from which the size is shown as a warning and as a danger. */
const QUOTA_WARN = 0.8,
  QUOTA_BAD = 0.95;
/** The median of the syncs is shown as a warning above this time. */
const SLOW_SYNC_US = 25_000;

/** @param {Page} page */
export function cluster(page) {
  const { session } = page;
  return [
    heading('Cluster', ''),
    page.live(async () => {
      const cluster = await post('console/api/cluster', {}, page.signal);
      const answering = cluster.members.filter(({ status }) => status).length;
      return [
        cluster.alarms.map(({ alarm, member, reason, next_step }) =>
          callout(
            'bad',
            member === NO_MEMBER
              ? `Alarm ${alarm}`
              : `Alarm ${alarm}, raised for ${memberName(session, member)}`,
            h('p', {}, reason),
            h(
              'p',
              {},
              next_step.split('`').map((part, at) => (at % 2 ? code(part) : part)),
            ),
          ),
        ),
        facts(
          [
            ['State', state(cluster, answering)],
            ['Members that answer', `${answering} of ${cluster.members.length}`],
            ['Keys', number(cluster.keys)],
            ['Revision', number(cluster.revision)],
          ],
          'tiles',
        ),
        h(
          'div',
          { class: 'cards' },
          cluster.members
            .toSorted((a, b) => a.name.localeCompare(b.name))
            .map((member) => card(member, cluster, session)),
        ),
        h(
          'p',
          { class: 'muted' },
          'The cluster has the ID ',
          code(cluster.cluster),
          `, and keeps the history from revision ${number(Math.max(cluster.compact_revision, 1))} on.`,
        ),
        session.is_open_to_any_site &&
          h('p', { class: 'muted' }, [
            'Authentication is off: any web page that you open can read and change these keys. ',
            'Enable authentication, or remove ',
            code('--cors=*'),
            '.',
          ]),
      ];
    }),
  ];
}

/** @param {Cluster} cluster @param {number} answering */
function state({ leader, alarms, members }, answering) {
  const isDegraded =
    answering < members.length ||
    members.some(({ status }) => status?.is_diverged || status?.leader !== leader);
  const [tone, text] = !leader
    ? ['bad', 'No leader']
    : alarms.length > 0
      ? ['bad', 'Alarm']
      : isDegraded
        ? ['warn', 'Degraded']
        : ['good', 'Healthy'];
  return h('span', { class: `verdict ${tone}` }, text);
}

/** @param {ClusterMember} member @param {Cluster} cluster @param {Session} session */
function card(member, cluster, session) {
  const { id, name, status, may_stop } = member;
  const role = !status
    ? badge('bad', 'no answer')
    : id === cluster.leader
      ? badge('accent', 'leader')
      : member.is_learner
        ? badge('muted', 'learner')
        : status.leader
          ? badge('muted', 'follower')
          : badge('warn', 'no leader');
  const mayLead = session.is_root && status && cluster.leader && id !== cluster.leader && !member.is_learner;
  return h(
    'section',
    { class: 'card', 'aria-label': `Member ${name}` },
    h(
      'div',
      { class: 'title' },
      h('h2', {}, name),
      role,
      mayLead && button('Make leader', () => moveLeader(member)),
    ),
    h('p', { class: 'mono muted' }, id, h('br'), member.client_urls.join(' ') || 'has not started yet'),
    status
      ? details(member, status, cluster, session)
      : h(
          'p',
          { class: 'grow' },
          `${memberName(session, session.member)} cannot reach this member: `,
          muted(member.error),
        ),
    h(
      'div',
      { class: 'verdict' },
      may_stop.is_safe
        ? callout('good', 'Safe to stop', may_stop.reason)
        : callout('warn', 'Not safe to stop', may_stop.reason),
    ),
  );
}

/**
 * @param {ClusterMember} member
 * @param {MemberStatus} status
 * @param {Cluster} cluster
 * @param {Session} session
 */
function details({ id, lag }, status, { members }, session) {
  const { db_bytes, db_bytes_in_use, quota_bytes, fsync_median_us, fsync_longest_us, agreed_index } = status;
  const share = quota_bytes && db_bytes / quota_bytes;
  const missing = members.filter((peer) => peer.id !== id && !status.connected_peers.includes(peer.id));
  const names = (/** @type {string[]} */ ids) =>
    ids
      .map((id) => memberName(session, id))
      .sort()
      .join(', ');
  return facts(
    [
      ['Term', number(status.term)],
      ['Applied index', [number(status.applied_index), lag !== null && muted(` · lag ${number(lag)}`)]],
      [
        'Database',
        [
          size(db_bytes),
          muted(quota_bytes ? ` of ${size(quota_bytes)}` : ', no quota'),
          quota_bytes > 0 && bar([share > QUOTA_BAD ? 'bad' : share > QUOTA_WARN ? 'warn' : 'accent', share]),
        ],
      ],
      ['In use', size(db_bytes_in_use)],
      [
        'fsync',
        fsync_median_us === null
          ? muted('none yet')
          : [
              h(
                'span',
                { class: fsync_median_us > SLOW_SYNC_US && 'warn' },
                duration(fsync_median_us / 1000),
              ),
              muted(` · longest ${duration((fsync_longest_us ?? 0) / 1000)}`),
            ],
      ],
      [
        'Peers',
        missing.length > 0
          ? h('span', { class: 'warn' }, `not connected to ${names(missing.map((peer) => peer.id))}`)
          : members.length > 1
            ? `connected to ${count(members.length - 1, 'peer')}`
            : muted('none'),
      ],
      [
        'Digest',
        status.is_diverged
          ? h('span', { class: 'bad' }, 'diverged; being repaired')
          : agreed_index
            ? ['agrees', muted(` · at index ${number(agreed_index)}`)]
            : muted('not compared yet'),
      ],
      ['Version', status.version],
      ['Uptime', duration(Math.max(1, Math.floor(status.uptime_ms / 1000)) * 1000)],
    ],
    'facts grow',
  );
}

/** @param {ClusterMember} member */
function moveLeader({ id, name }) {
  const act = async () => {
    await post('console/api/move-leader', { target: id });
    notify(`${name} is the leader now.`);
  };
  const body = h('p', {}, `The leader hands over once ${name} has all entries. Writes wait for a moment.`);
  return ask({ title: `Make ${name} the leader?`, body, confirm: 'Move the leader', act });
}
