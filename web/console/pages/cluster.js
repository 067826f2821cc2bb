// The member's verdict on the cluster, the members, and the charts.

import { post } from '../api.js';
import { swatch } from '../chart.js';
import { dashboard } from '../dashboard.js';
import { h } from '../dom.js';
import { count, duration, memberName, number, size } from '../format.js';
import { quotas } from '../quotas.js';
import { ask, badge, bar, button, callout, code, facts, heading, muted, notify } from '../widgets.js';

const TONES = /** @type {const} */ ({ healthy: 'good', warning: 'warn', critical: 'bad' });

/** @param {Page} page */
export function cluster(page) {
  const { session } = page;
  return [
    heading('Cluster', ''),
    page.live(async () => {
      const cluster = await post('console/api/cluster', {}, page.signal);
      const answering = cluster.members.filter(({ status }) => status).length;
      return [
        verdict(cluster.verdict),
        facts(
          [
            ['Leader', cluster.leader ? memberName(session, cluster.leader) : 'none answers'],
            ['Members that answer', `${answering} of ${cluster.members.length}`],
            [session.is_root ? 'Keys' : 'Keys that you may read', number(cluster.keys)],
            ['Revision', number(cluster.revision)],
          ],
          'tiles',
        ),
        h(
          'div',
          { class: 'cards' },
          cluster.members
            .toSorted((a, b) => a.name.localeCompare(b.name))
            .map((member) => card(page, member, cluster)),
        ),
        quotas(cluster.quotas),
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
    dashboard(page),
  ];
}

/** @param {Verdict} verdict */
function verdict({ level, title, summary, findings, reminder }) {
  const prose = (/** @type {string} */ text) =>
    text.split('`').map((part, at) => (at % 2 ? code(part) : part));
  return h(
    'section',
    { class: 'verdict findings', 'aria-label': 'Verdict' },
    findings.length === 0 && callout(TONES[level], title, prose(summary)),
    reminder !== null && callout(TONES.healthy, 'Upgrade', prose(reminder)),
    findings.map(({ level, title, cause, next_step }) =>
      callout(
        TONES[level],
        title,
        h('p', { class: 'cause' }, prose(cause)),
        h('p', {}, h('b', {}, 'Next step: '), prose(next_step)),
      ),
    ),
  );
}

/** @param {Page} page @param {ClusterMember} member @param {Cluster} cluster */
function card(page, member, cluster) {
  const { session } = page;
  const { id, name, status, may_stop } = member;
  const absence = member.client_urls.length > 0 ? badge('bad', 'no answer') : badge('warn', 'not started');
  const role = !status
    ? absence
    : id === cluster.leader
      ? badge('accent', 'leader')
      : member.is_learner
        ? badge('muted', 'learner')
        : status.leader && status.leader !== id
          ? badge('muted', 'follower')
          : badge('warn', 'no leader');
  const mayLead = session.is_root && status && cluster.leader && id !== cluster.leader && !member.is_learner;
  return h(
    'section',
    { class: 'card', 'aria-label': `Member ${name}` },
    h(
      'div',
      { class: 'title' },
      swatch(id, cluster.members),
      h('h2', {}, name),
      role,
      mayLead && button('Make leader', () => moveLeader(page, member, cluster)),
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
    status &&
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
function details({ id, name, lag }, status, { members, verdict }, session) {
  const { db_bytes, quota_bytes, fsync_median_us, fsync_longest_us } = status;
  /** The tone of a figure that the verdict blames. @param {string} kind */
  const tone = (kind) => {
    const found = verdict.findings.find((finding) => finding.kind === kind && finding.members.includes(name));
    return found && TONES[found.level];
  };
  const missing = members.filter((peer) => peer.id !== id && !status.connected_peers.includes(peer.id));
  const names = (/** @type {string[]} */ ids) =>
    ids
      .map((id) => memberName(session, id))
      .sort()
      .join(', ');
  return facts(
    [
      ['Term', number(status.term)],
      [
        'Applied index',
        [
          number(status.applied_index),
          lag !== null && h('span', { class: tone('lag') ?? 'muted' }, ` · lag ${number(lag)}`),
        ],
      ],
      [
        'Database',
        [
          size(db_bytes),
          muted(quota_bytes ? ` of ${size(quota_bytes)}` : ', no quota'),
          quota_bytes > 0 && bar([tone('quota') ?? tone('alarm') ?? 'accent', db_bytes / quota_bytes]),
        ],
      ],
      [
        'Median fsync',
        fsync_median_us === null
          ? muted('none yet')
          : [
              h('span', { class: tone('slow_disk') }, duration(fsync_median_us / 1000)),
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
      members.length > 1 && ['Digest', digest(status, session)],
      ['Version', status.version],
      ['Uptime', duration(Math.max(1, Math.floor(status.uptime_ms / 1000)) * 1000)],
    ],
    'facts grow',
  );
}

/** @param {MemberStatus} status @param {Session} session */
function digest({ is_diverged, agreed_index, applied_index }, { digest_entries }) {
  if (is_diverged) return h('span', { class: 'bad' }, 'diverged; being repaired');
  if (agreed_index) return ['agrees', muted(` · at index ${number(agreed_index)}`)];
  const next = applied_index - (applied_index % digest_entries) + digest_entries;
  return muted(`due at index ${number(next)}, or when writes pause`);
}

/** @param {Page} page @param {ClusterMember} member @param {Cluster} cluster */
function moveLeader(page, member, { members }) {
  const { id, name } = member;
  const priority = (/** @type {ClusterMember} */ { status }) => status?.leader_priority ?? 0;
  const [preferred] = members
    .filter((other) => !other.is_learner && priority(other) > priority(member))
    .sort((a, b) => priority(b) - priority(a));
  const act = async () => {
    await post('console/api/move-leader', { target: id });
    notify(`${name} is the leader now${preferred ? `, until ${preferred.name} takes over` : ''}.`);
  };
  const body = [
    h('p', {}, `The leader hands over once ${name} has all entries. Writes wait for a moment.`),
    preferred &&
      callout(
        'warn',
        'This move will not last',
        `${preferred.name} has the priority ${priority(preferred)}, and ${name} has ${priority(member)}. `,
        `While ${preferred.name} is healthy, it takes over by itself, usually within seconds. `,
        'To move the leader for good, restart members with another ',
        code('--leader-priority'),
        '.',
      ),
  ];
  return ask(page, { title: `Make ${name} the leader?`, body, confirm: 'Move the leader', act });
}
