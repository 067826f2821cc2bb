// Claims about slow, refused and lost requests, and about members that die while a page is open.

import assert from 'node:assert/strict';
import { setTimeout } from 'node:timers/promises';
import { dialog, follow, inspect, open, press, sees, verdict } from './browser.js';
import { base64, call, get, order, put, until } from './members.js';

/** Longer than `--warning-unary-request-duration`, and shorter than an election timeout. */
const PAUSE_MS = 450;

const isServing = (member) => until(() => call('v3/kv/range', { key: base64('a') }, { member }));

export const claims = {
  async 'slow and refused requests appear with their phases and their clients'() {
    const page = await open('requests');
    await until(async () => {
      for (const member of [1, 2]) await order('pause', member);
      const slow = put('/app/slow', 'value').catch(() => {});
      await setTimeout(PAUSE_MS);
      for (const member of [1, 2]) await order('resume', member);
      await slow;
      return (await call('console/api/requests')).slow.some(({ key }) => key === '/app/slow');
    });
    const success = Array.from({ length: 200 }, () => ({ request_range: { key: base64('a') } }));
    await assert.rejects(call('v3/kv/txn', { success }), /too many operations/);
    await sees(page.getByRole('row', { name: /Put \/app\/slow/ }), /replicate \d+/);
    const { took_ms, phases } = (await call('console/api/requests')).slow.find(
      ({ key }) => key === '/app/slow',
    );
    assert.ok(Object.values(phases).reduce((sum, ms) => sum + ms) <= took_ms, 'the phases exceed the whole');
    await page.getByRole('row', { name: '--max-txn-ops 1', exact: true }).waitFor();
    await page.getByRole('row', { name: '127.0.0.1 --max-txn-ops 1' }).waitFor();
    await inspect(page, 'requests');
  },

  async 'open pages show a killed member, a lost leader, and the return of both'() {
    await isServing(0);
    const { ID } = await call('v3/lease/grant', { TTL: 3600 });
    const [cluster, timeline, key] = [
      await open('cluster'),
      await open('timeline'),
      await open('key?key=/app/config'),
    ];
    const [served, watch] = [
      await open('cluster', { member: 1 }),
      await open('watch?prefix=/app/', { member: 1 }),
    ];
    await Promise.all([sees(served, /^3 of 3$/), sees(watch, /^live$/)]);
    await sees(cluster, 'agrees');
    await order('kill', 1);
    await sees(cluster.getByRole('region', { name: 'Member m2' }), 'no answer');
    assert.doesNotMatch(
      await cluster.getByRole('region', { name: 'Member m2' }).innerText(),
      /safe to stop/i,
    );
    for (const text of [/^2 of 3$/, 'not connected to m2', 'm2 no answer']) await sees(cluster, text);
    await sees(timeline, 'The events of m2 are missing');
    await sees(cluster.getByRole('region', { name: 'Member m1' }), /Not safe to stop/);
    await until(() => put('/app/missed', 'while m2 was down'));
    await sees(cluster, '2. m2 does not answer.');
    await inspect(cluster, 'degraded');
    await sees(served, 'Member m2 does not answer');
    await served.getByRole('link', { name: 'Open on m1' }).waitFor();
    assert.equal(await served.getByText('Safe to stop').first().isVisible(), false);
    assert.equal(await verdict(served).isVisible(), false);
    await inspect(served, 'lost');

    await order('kill', 2);
    await sees(key, 'This member has no leader');
    const leases = await open('leases');
    await press(leases, 'Revoke');
    await sees(dialog(leases), 'Nothing was changed');
    assert.doesNotMatch(await dialog(leases).innerText(), /may have been/);
    await press(key, 'Edit');
    await key.getByRole('textbox').fill('written after the outage');
    await press(key, 'Review and save');
    await press(dialog(key), 'Save');
    await sees(dialog(key), /The cluster has no leader|did not confirm/);
    for (const member of [1, 2]) await order('start', member);
    await Promise.all([0, 1, 2].map(isServing));
    await press(dialog(key), 'Save');
    await sees(key, 'Saved at revision');
    await call('v3/lease/revoke', { ID });
    assert.equal(await get('/app/config'), 'written after the outage');

    await Promise.all([sees(cluster, /^3 of 3$/), sees(watch, '/app/missed')]);
    await served.getByText('does not answer').first().waitFor({ state: 'detached' });
    await timeline
      .getByRole('row', { name: /m2 unreachable No connection from m1.*It lasted/ })
      .first()
      .waitFor();
  },

  async 'the timeline has a lane for each member, with its events, and zooms'() {
    const { member } = await call('v3/cluster/member/add', {
      peerURLs: ['http://127.0.0.1:1'],
      isLearner: true,
    });
    await call('v3/cluster/member/remove', { ID: member.ID });
    const page = await open('cluster');
    await follow(page, 'Timeline');
    for (const label of [
      'leader of term',
      'election',
      'alarm NOSPACE',
      'slow request',
      'started',
      'added',
      'removed',
    ]) {
      await sees(page.getByRole('table'), label);
    }
    assert.equal(await page.getByRole('row', { name: 'Added as a learner' }).count(), 1);
    const timeline = page.locator('q-timeline');
    for (const name of ['m1', 'm2', 'm3']) await sees(timeline, name);
    await inspect(page, 'timeline');
    const start = async () => (await timeline.locator('.range').innerText()).split(' to ')[0];
    const fitted = await start();
    await timeline.getByRole('button', { name: 'Zoom in' }).click();
    await until(async () => (await start()) !== fitted);
    await timeline.getByRole('button', { name: /Fit/ }).click();
    await until(async () => (await start()) === fitted);
  },

  async 'the timeline puts a pause before its election, and invents neither outages nor elections'() {
    const [m1, m2, m3] = (await call('console/api/session')).members
      .toSorted((a, b) => a.name.localeCompare(b.name))
      .map(({ id }) => id);
    const now_ms = Date.now();
    const at = (s, kind, fields) => ({ at_ms: now_ms - 60_000 + s * 1000, kind, ...fields });
    const pause = (member, lost_s, silent_ms) => [
      at(lost_s, 'peer_lost', { member, silent_ms }),
      at(21, 'peer_connected', { member }),
    ];
    // All members have restarted since m1 was elected. Then m1 is paused from second 10 to second 20.
    const known = at(0, 'leader_changed', { term: 5, leader: m1 });
    const elected = at(12, 'leader_changed', { term: 6, leader: m2 });
    const members = [
      { id: m1, events: [known, ...pause(m2, 20, 10_000), ...pause(m3, 20, 10_000)] },
      { id: m2, events: [known, at(12, 'campaigned', { term: 6 }), elected, ...pause(m1, 15, 5000)] },
      { id: m3, events: [known, elected, ...pause(m1, 15, 5000)] },
    ];
    const page = await open('leases');
    await page.route('**/api/timeline', (route) => route.fulfill({ json: { now_ms, members } }));
    await follow(page, 'Timeline');
    await page.getByRole('row', { name: /term 5 Known as the leader/ }).waitFor();
    const labels = ['leader of term 6', 'election', 'unreachable', 'leader of term 5'];
    assert.deepEqual(await page.locator('td .badge').allInnerTexts(), labels);
  },

  async 'times of an earlier day have their date, and do not overlap on the timeline'() {
    const page = await open('cluster');
    await page.clock.setSystemTime(Date.now() + 86_400_000);
    await follow(page, 'Timeline');
    const timeline = page.locator('q-timeline');
    await sees(timeline.locator('.tick'), /^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d/);
    for (let width = 400; width <= 1400; width += 50) {
      await page.setViewportSize({ width, height: 800 });
      const boxes = await timeline.evaluate(async ({ shadowRoot }) => {
        // The timeline notices its size in one frame, and draws in the next.
        for (let frame = 0; frame < 3; frame++) await new Promise(requestAnimationFrame);
        return [...shadowRoot.querySelectorAll('.tick')].map((tick) => tick.getBoundingClientRect());
      });
      assert.ok(
        boxes.slice(1).every((box, at) => boxes[at].right <= box.left),
        `times overlap in a window of ${width} pixels`,
      );
    }
  },
};
