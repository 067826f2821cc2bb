// Claims about each page: first with an empty store, then with content.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import { dialog, follow, go, inspect, open, press, sees, verdict } from './browser.js';
import { coordinate, fill } from './data.js';
import { base64, call, get, put, quorate, remove, settings, stopCommands, until } from './members.js';

const LOAD_BYTES_MAX = 200_000;
const IDLE_MS = 6000;

/** The unit of the times in /proc/PID/stat. */
const TICK_MS = 10;

/** Processor time of all members, including their threads that have ended (proc_pid_stat(5), fields 14 and 15). */
function membersMs() {
  const ticks = settings.pids.flatMap((pid) =>
    readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ').at(-1).split(' ').slice(11, 13),
  );
  return ticks.reduce((sum, count) => sum + count * TICK_MS, 0);
}

/** The percentage of a processor that each of the clocks counts while nothing happens. */
async function idlePercent(...clocks) {
  const read = () => Promise.all(clocks.map((clock) => clock()));
  const [before, begun] = [await read(), Date.now()];
  await setTimeout(IDLE_MS);
  return (await read()).map((ms, at) => (((ms - before[at]) / (Date.now() - begun)) * 100).toFixed(2));
}

export const claims = {
  async 'an empty page says why it is empty'() {
    const page = await open('keys');
    for (const [name, text] of Object.entries({
      Keys: 'There are no keys yet',
      Watch: 'No changes yet',
      'v2 keys': 'There are no v2 keys',
      Leases: 'There are no leases',
      Locks: 'No lock is held',
      Elections: 'No election has a candidate',
      Queues: 'There are no queues',
      Services: 'No service is registered',
      Requests: 'No request was refused',
      'Users and roles': 'There are no users',
    })) {
      await follow(page.getByRole('banner'), name);
      await sees(page, text);
    }
    await inspect(page, 'empty');
    await page.setViewportSize({ width: 380, height: 760 });
    await press(page, 'Menu');
    await inspect(page, 'menu');
  },

  async 'the cluster page shows every member, also over TLS, and is small'() {
    await fill();
    const page = await open('cluster', { origin: `https://${settings.secure[0]}` });
    await sees(page, /^3 of 3$/);
    for (const name of ['m1', 'm2', 'm3']) {
      const card = page.getByRole('region', { name: `Member ${name}` });
      for (const text of ['Safe to stop', 'connected to 2 peers', 'longest']) await sees(card, text);
    }
    assert.equal(await page.getByText('leader', { exact: true }).count(), 1);
    const bytes = await page.evaluate(() =>
      performance
        .getEntries()
        .filter(({ name }) => !name.includes('/api/'))
        .reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0),
    );
    console.log(`the console loads ${bytes} bytes`);
    assert.ok(bytes > 0 && bytes < LOAD_BYTES_MAX);
  },

  async 'an idle page sends five requests in six seconds'() {
    const [alone] = await idlePercent(membersMs);
    const page = await open('cluster');
    await sees(page, /^3 of 3$/);
    const tools = await page.context().newCDPSession(page);
    await tools.send('Performance.enable', { timeDomain: 'threadTicks' });
    const pageMs = async () =>
      (await tools.send('Performance.getMetrics')).metrics.find(({ name }) => name === 'TaskDuration').value *
      1000;
    let requests = 0;
    page.on('request', () => requests++);
    const begun = Date.now();
    const [ofPage, ofMembers] = await idlePercent(pageMs, membersMs);
    console.log(
      `percent of a processor: page ${ofPage}, three members ${ofMembers}, without the page ${alone}`,
    );
    assert.ok(requests <= (Date.now() - begun) / 1200 + 3, `${requests} requests`);
  },

  async 'a follower moves the leader'() {
    const { leader, members } = await call('console/api/cluster');
    const [serving, target] = members.filter(({ id }) => id !== leader);
    const page = await open('cluster', { origin: serving.client_urls[0] });
    const card = page.getByRole('region', { name: `Member ${target.name}` });
    await press(card, 'Make leader');
    await press(dialog(page), 'Move the leader');
    await sees(card, /^leader$/);
    assert.equal(BigInt((await call('v3/maintenance/status')).leader).toString(16), target.id);
    await follow(page, 'Timeline');
    await page
      .getByRole('row', { name: `${target.name} handover` })
      .first()
      .waitFor();
    await sees(page, 'The previous leader has handed over');
  },

  async 'a move beside a higher priority says that it will not last'() {
    const json = await call('console/api/cluster');
    const leader = json.members.find(({ id }) => id === json.leader);
    assert.equal(leader.status.leader_priority++, 1);
    const page = await open('leases');
    await page.route('**/api/cluster', (route) => route.fulfill({ json }));
    await go(page, 'cluster');
    await press(page, 'Make leader');
    await sees(dialog(page), `${leader.name} has the priority 2`);
    await inspect(page, 'priority');
  },

  async 'an alarm appears with its next step, without a reload'() {
    const page = await open('cluster');
    await sees(page, /^3 of 3$/);
    const alarm = { memberID: (await call('v3/maintenance/status')).header.member_id, alarm: 'NOSPACE' };
    await call('v3/maintenance/alarm', { ...alarm, action: 'ACTIVATE' });
    try {
      await sees(verdict(page), 'Alarm NOSPACE');
      await sees(verdict(page), 'alarm disarm');
      await inspect(page, 'alarm');
    } finally {
      await call('v3/maintenance/alarm', { ...alarm, action: 'DEACTIVATE' });
    }
    await verdict(page).getByText('Alarm NOSPACE').first().waitFor({ state: 'detached' });
  },

  async 'a watch shows changes, filters them, and misses none during a pause'() {
    const page = await open('watch?prefix=/live/');
    await sees(page, /^live$/);
    await put('/live/first', '{"state":"starting"}');
    await put('/elsewhere', 'unwatched');
    await sees(page, '/live/first');
    await press(page, 'Pause');
    const { header } = await put('/live/second', '{"state":"ready","note":"voilà"}');
    await call('v3/kv/deleterange', { key: base64('/live/first') });
    await sees(page, `Resume from revision ${header.revision - 1}`);
    await press(page, 'Resume');
    await sees(page, /^delete$/);
    assert.deepEqual(await page.locator('td a').allInnerTexts(), [
      '/live/first',
      '/live/second',
      '/live/first',
    ]);
    await sees(page, 'voilà');
    await inspect(page, 'watch');
    await page.getByLabel('Filter').fill('ready');
    assert.deepEqual(await page.locator('td a').allInnerTexts(), ['/live/second']);
  },

  async 'the v2 keys are a tree of their own'() {
    const page = await open('v2');
    await press(page, 'Content of site/');
    await press(page, 'Content of hosts/');
    await sees(page, /^a$/);
    await inspect(page, 'v2');
    await follow(page, 'title');
    await sees(page, 'Shop');
  },

  async 'locks, elections, queues and services show their clients in order'() {
    await coordinate();
    const { kvs } = await call('v3/kv/range', { key: base64('backup/'), range_end: base64('backup0') });
    const token = Math.min(...kvs.map((kv) => kv.create_revision));
    const page = await open('locks');
    for (const [name, rows] of Object.entries({
      locks: [/holder.*sleep on \S+ · PID \d+\s+(about|.* to) \d.* left/s, /waits as no\. 1/],
      elections: [/leader.*10\.0\.0\.1/s, /waits as no\. 1.*10\.0\.0\.2/s],
      queues: [/invoice 4711.*claimed/s, /invoice 4712.*waits/s],
      services: [/10\.0\.0\.1:80\s+1\s+\d+ s/, /10\.0\.0\.2:80\s+2\s+\d+ s/],
    })) {
      await go(page, name);
      await until(async () => rows[0].test(await page.locator('tbody tr').first().innerText()));
      const shown = await page.locator('tbody tr').allInnerTexts();
      assert.equal(shown.length, rows.length);
      rows.forEach((row, at) => assert.match(shown[at], row));
      if (name === 'locks') assert.ok(shown[0].split(/\s/).includes(`${token}`), 'the fencing token');
      if (name === 'queues') await sees(page, '2 jobs, 1 claimed.');
      await inspect(page, name);
    }
  },

  async 'a lock that waits for a lock below its name has no holder'() {
    const { ID } = await call('v3/lease/grant', { TTL: 3600 });
    await call('v3/lock/lock', { name: base64('build/linux'), lease: ID });
    const waiting = call('v3/lock/lock', { name: base64('build'), lease: ID }).catch(() => {});
    const page = await open('locks?prefix=build');
    await sees(page, 'waits for build/linux/');
    assert.equal(await page.getByText('holder', { exact: true }).count(), 1);
    await inspect(page, 'nested-locks');
    await call('v3/lease/revoke', { ID });
    await waiting;
  },

  async 'queues with slashes in their names have their own jobs, and conditions are checked'() {
    const run = (...words) => once(quorate('queue', ...words), 'exit');
    for (const name of ['team/mail', 'team/mail', 'team/mail/jobs']) await run('push', name, 'job');
    await run('condition', 'team/mail', '--exists', 'go');
    await run('condition', 'team/mail/jobs', '--jobs', '2');
    const page = await open('queues');
    await sees(page, '2 jobs, 0 claimed. Consumers wait until go exists.');
    await sees(page, '1 job, 0 claimed. Consumers wait until the queue has 2 jobs or more.');
    assert.deepEqual(await page.locator('h2').allInnerTexts(), ['mail', 'team/mail', 'team/mail/jobs']);
    await put('go', '');
    await sees(page, 'The condition is met: go exists.');
    await inspect(page, 'nested-queues');
    await remove('queues/team/');
  },

  async 'a queue shows its delayed jobs and its dead letters'() {
    const run = (...words) => once(quorate('queue', ...words), 'exit');
    for (const name of ['spam', 'retry']) {
      await run('push', `team/${name}`, `poison of ${name}`);
      await run('pop', `team/${name}`, '--max-attempts=1', '--', 'false');
    }
    await run('push', 'team/retry', 'later', '--delay=3600');
    const page = await open('queues');
    await sees(page, '1 job, 0 claimed, 1 delayed.');
    await sees(page, 'poison of spam');
    assert.equal(await page.getByText('1 dead letter', { exact: true }).count(), 2);
    await inspect(page, 'dead-letters');
    const { kvs } = await call('v3/kv/range', {
      key: base64('queues/team/'),
      range_end: base64('queues/team0'),
    });
    for (const { lease } of kvs.filter((kv) => kv.lease)) await call('v3/lease/revoke', { ID: lease });
    await remove('queues/team/');
  },

  async 'the cluster page shows the use of each quota'() {
    const run = (...words) => once(quorate('quota', ...words), 'exit');
    await run('set', 'team-a/', '--bytes=1MiB', '--keys=2', '--written=1KiB/1h');
    await run('set', '<b>team-b/', '--keys=1000');
    for (const key of ['team-a/1', 'team-a/2']) await put(key, 'x'.repeat(350));
    const page = await open('cluster');
    for (const text of ['2 of 2', 'of 1.0 MiB', '850 B of 1.0 KiB in 1 h']) {
      await sees(page.getByRole('row', { name: /team-a/ }), text);
    }
    await sees(page.getByRole('row', { name: '<b>team-b/' }), '0 of 1,000');
    await inspect(page, 'quotas', { fullPage: true });
    await follow(page, 'team-a/');
    await sees(page, '2 keys');
    for (const prefix of ['team-a/', '<b>team-b/']) await run('delete', prefix);
    await remove('team-a/');
  },

  async 'a lease is revoked after a confirmation that names its keys'() {
    const page = await open('leases');
    const row = page.getByRole('row', { name: /sessions/ });
    await sees(row, 'of 1 h');
    await inspect(page, 'leases');
    stopCommands();
    await until(async () => (await page.getByRole('button', { name: 'Revoke' }).count()) === 1);
    await press(row, 'Revoke');
    for (const text of ['deletes 2 keys', '/sessions/ada/cart']) await sees(dialog(page), text);
    await inspect(page, 'revoke');
    await press(dialog(page), 'Cancel');
    assert.equal(await get('/sessions/ada'), 'active');
    await press(row, 'Revoke');
    await press(dialog(page), 'Revoke');
    await sees(page, 'There are no leases');
    assert.equal(await get('/sessions/ada'), undefined);
  },
};
