// The timeline of the cluster. Each member reports the events that it has seen since its start, so the lane
// of a member that was down is drawn from the reports of the others.

import { post } from '../api.js';
import { h } from '../dom.js';
import { clock, count, duration, memberName, NO_MEMBER } from '../format.js';
import { Timeline } from '../timeline.js';
import { badge, callout, heading, section, table } from '../widgets.js';

/**
 * @typedef {import('../timeline.js').Span} Span
 * @typedef {import('../timeline.js').Mark} Mark
 * @typedef {MemberEvent & {seenBy: string}} Seen
 * @typedef {(id: string) => string} Name
 */

/** All members apply a change of the members or of an alarm. Reports within this time are one event. */
const SAME_EVENT_MS = 10_000;
const EVENTS_LISTED_MAX = 50;
/** A shorter silence before the end of a connection may be the normal pause between two pings. */
const SILENCE_MS = 1000;

/** @param {Page} page */
export function events(page) {
  const timeline = new Timeline();
  timeline.formatTime = (ms, stepMs) =>
    clock(ms) + (stepMs < 1000 ? ((ms % 1000) / 1000).toFixed(3).slice(1) : '');
  const name = (/** @type {string} */ id) => memberName(page.session, id);
  const list = page.live(async () => {
    const { now_ms, members } = await post('console/api/timeline', {}, page.signal);
    const seen = members
      .flatMap(({ id, events }) => events.map((event) => ({ ...event, at_ms: beginning(event), seenBy: id })))
      .sort((a, b) => a.at_ms - b.at_ms);
    const [led, lost] = [terms(seen, now_ms), outages(seen, now_ms, name)];
    const spans = [...led, ...lost];
    const marks = distinct(seen).flatMap((event) => mark(event, name) ?? []);
    const ids = new Set([
      ...members.map(({ id }) => id),
      ...[...spans, ...marks].map(({ lane }) => `${lane}`),
    ]);
    // Members without a name were removed, or have not started.
    const order = (/** @type {string} */ id) => `${Number(name(id) === id)}${name(id)}`;
    const lanes = [...ids]
      .sort((a, b) => order(a).localeCompare(order(b)))
      .map((id) => ({ id, label: name(id) }));
    timeline.data = { from: seen[0]?.at_ms ?? now_ms - 1000, to: now_ms, lanes, spans, marks };
    // Within one millisecond, an effect is newer than its cause.
    const listed = [...lost, ...marks, ...led]
      .map((item) => ({ ...item, at: 'at' in item ? item.at : item.from }))
      .sort((a, b) => a.at - b.at)
      .reverse();
    return section(
      'Latest events',
      members.map(
        ({ id, error }) =>
          error &&
          callout('warn', `The events of ${name(id)} are missing`, `The member does not answer: ${error}`),
      ),
      table(
        ['Time', 'Member', 'Event', 'Details'],
        listed
          .slice(0, EVENTS_LISTED_MAX)
          .map(({ at, lane, tone, label, detail }) => [
            h('span', { class: 'time' }, clock(at)),
            name(`${lane}`),
            badge(tone, label),
            detail,
          ]),
      ),
    );
  });
  const lead = 'The events that the running members remember.';
  return [heading('Timeline', lead), timeline, list];
}

/** A member notices a peer that hangs only seconds later. @param {MemberEvent} event */
const beginning = ({ at_ms, silent_ms }) => (silent_ms >= SILENCE_MS ? at_ms - silent_ms : at_ms);

/**
 * How a term has begun. A member that starts also learns of a leader, long after its election.
 * @param {Seen} first The first report of the leader of this term.
 * @param {Seen[]} seen
 */
function origin(first, seen) {
  const reports = seen.filter(({ term }) => term === first.term);
  const campaign = reports.find(({ kind, seenBy }) => kind === 'campaigned' && seenBy === first.leader);
  // The clocks of two members may differ by more than an election takes.
  const from = Math.max(first.at_ms, campaign?.at_ms ?? 0);
  if (reports.some(({ is_handover }) => is_handover))
    return { from, detail: 'The previous leader has handed over.' };
  return {
    from,
    detail: campaign
      ? 'Was elected.'
      : 'Known as the leader from here on. No running member remembers its campaign.',
  };
}

/** Each term, from the first member that knew its leader. @param {Seen[]} seen @param {number} now */
function terms(seen, now) {
  /** @type {Span[]} */
  const spans = [];
  /** @type {Set<string>} The members that know the leader of the newest term. */
  const followers = new Set();
  let newest = 0;
  for (const event of seen) {
    const { kind, term, leader, at_ms, seenBy } = event;
    const last = spans.at(-1);
    if (kind === 'leader_changed' && leader && term >= newest) {
      if (term > newest) {
        if (last) last.to = Math.min(last.to, at_ms);
        followers.clear();
        const label = `leader of term ${term}`;
        spans.push({ lane: leader, to: now, tone: 'accent', label, ...origin(event, seen) });
      } else if (last) last.to = now;
      newest = term;
      followers.add(seenBy);
    } else if (last && (kind === 'leader_changed' || kind === 'campaigned') && followers.delete(seenBy)) {
      if (followers.size === 0 || seenBy === last.lane) last.to = Math.min(last.to, at_ms);
    }
  }
  return spans;
}

/**
 * The periods in which a member was unreachable from at least one peer.
 * @param {Seen[]} seen
 * @param {number} now
 * @param {Name} name
 */
function outages(seen, now, name) {
  /** @type {{span: Span, waiting: Set<string>, all: Set<string>}[]} */
  const found = [];
  /** @type {Map<string, typeof found[0]>} */
  const open = new Map();
  for (const { kind, member, at_ms, seenBy } of seen) {
    let outage = open.get(member);
    if (kind === 'peer_lost') {
      if (!outage) {
        /** @type {Span} */
        const span = { lane: member, from: at_ms, to: now, tone: 'bad', label: 'unreachable' };
        open.set(member, (outage = { span, waiting: new Set(), all: new Set() }));
        found.push(outage);
      }
      outage.waiting.add(seenBy);
      outage.span.detail = `No connection from ${[...outage.all.add(seenBy)].map(name).sort().join(', ')}.`;
    } else if (outage && (kind === 'peer_connected' || kind === 'member_removed')) {
      outage.waiting.delete(seenBy);
      if (outage.waiting.size > 0 && kind === 'peer_connected') continue;
      outage.span.to = at_ms;
      outage.span.detail += ` It lasted ${duration(at_ms - outage.span.from)}.`;
      open.delete(member);
    }
  }
  // A member that was paused or cut off has lost all peers, but these were still reachable for each other.
  /** @type {(witness: string, outage: typeof found[0]) => boolean} */
  const wasCutOff = (witness, { span, all }) =>
    found.some(
      (own) =>
        own.span.lane === witness &&
        own.all.size > all.size &&
        own.span.from <= span.to &&
        span.from <= own.span.to,
    );
  return found
    .filter((outage) => ![...outage.all].every((id) => wasCutOff(id, outage)))
    .map(({ span }) => span);
}

/** Leaves out the repeated reports of one change. @param {Seen[]} seen */
function distinct(seen) {
  /** @type {Map<string, Seen>} */
  const firsts = new Map();
  return seen.filter((event) => {
    if (!/^(member|alarm)_/.test(event.kind)) return true;
    const subject = `${event.kind} ${event.member} ${event.alarm}`;
    const first = firsts.get(subject);
    const isRepeated = first && first.seenBy !== event.seenBy && event.at_ms - first.at_ms < SAME_EVENT_MS;
    return !isRepeated && firsts.set(subject, event);
  });
}

/** @param {Seen} event @param {Name} name @returns {Mark | undefined} */
function mark(event, name) {
  const { at_ms: at, seenBy, member, alarm, took_ms } = event;
  const alarmed = member === NO_MEMBER ? seenBy : member;
  /** @type {(lane: string, tone: Mark['tone'], label: string, detail: string) => Mark} */
  const of = (lane, tone, label, detail) => ({ lane, at, tone, label, detail });
  switch (event.kind) {
    case 'started':
      return of(seenBy, 'good', 'started', 'The process started.');
    case 'campaigned':
      return event.is_handover
        ? of(seenBy, 'accent', 'handover', `The leader asked this member to take over in term ${event.term}.`)
        : of(seenBy, 'warn', 'election', `Asked for votes in term ${event.term}.`);
    case 'member_added':
      return of(member, 'good', 'added', `Added as a ${event.is_learner ? 'learner' : 'voter'}.`);
    case 'member_promoted':
      return of(member, 'good', 'promoted', 'The learner became a voter.');
    case 'member_removed':
      return of(member, 'warn', 'removed', 'Removed from the cluster.');
    case 'alarm_raised':
      return of(alarmed, 'bad', `alarm ${alarm}`, 'The alarm was raised.');
    case 'alarm_cleared':
      return of(alarmed, 'good', `${alarm} disarmed`, 'The alarm was disarmed.');
    case 'state_damaged':
      return of(seenBy, 'bad', 'state damaged', 'Asked another member for a correct state.');
    case 'snapshot_installed':
      return of(seenBy, 'accent', 'snapshot installed', `Received and installed in ${duration(took_ms)}.`);
    case 'snapshot_sent':
      return event.is_complete
        ? of(seenBy, 'accent', 'snapshot sent', `Sent to ${name(member)} in ${duration(took_ms)}.`)
        : of(
            seenBy,
            'warn',
            'snapshot aborted',
            `The transfer to ${name(member)} was aborted after ${duration(took_ms)}.`,
          );
    case 'slow_requests':
      return of(
        seenBy,
        'warn',
        count(event.count, 'slow request'),
        `The longest took ${duration(event.longest_ms)}.`,
      );
  }
}
