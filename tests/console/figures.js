// Claims that compare the figures of the pages with a known load, or with etcd's API.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { connect } from 'node:http2';
import { go, inspect, open, sees, verdict } from './browser.js';
import { base64, call, put, putAll, quorate, settings, until } from './members.js';

/** A gRPC message that creates a watch of the key `w`. */
const WATCH = Buffer.from('\0\0\0\0\x05\x0a\x03\x0a\x01w');
const UNITS = { B: 1, KiB: 2 ** 10, MiB: 2 ** 20, GiB: 2 ** 30, ms: 1, s: 1000, min: 60_000, h: 3_600_000 };

const number = (value) => Number(value).toLocaleString('en');
const fact = (place, name) => place.locator(`dt:text-is("${name}") + dd`);
const shows = (place, name, text) =>
  fact(place, name)
    .filter({ hasText: new RegExp(`^${text}$`) })
    .waitFor();
const chart = (page, name) => page.getByRole('figure', { name, exact: true });
const isNear = (value, expected, share) => Math.abs(value - expected) <= expected * share;

/** The sizes in bytes and the durations in milliseconds that an element shows. */
const amounts = async (element) =>
  [...(await element.innerText()).matchAll(/([\d.]+) (\w?i?B|ms|s|min|h)\b/g)].map(
    ([, value, unit]) => value * UNITS[unit],
  );

export const claims = {
  async 'the figures of the cluster and its members equal those of the API'() {
    const { revision } = (await put('/figures/first', 'value')).header;
    await call('v3/kv/compaction', { revision, physical: true });
    const { count, header } = await call('v3/kv/range', { key: 'AA==', range_end: 'AA==', count_only: true });
    const runMs = performance.now();
    const page = await open('cluster');
    await shows(page, 'Keys', number(count));
    await shows(page, 'Revision', number(header.revision));
    await sees(
      page,
      `${BigInt(header.cluster_id).toString(16)}, and keeps the history from revision ${number(revision)} on`,
    );
    for (const member of [0, 1, 2]) {
      const card = page.getByRole('region', { name: `Member m${member + 1}` });
      await until(async () => {
        const status = await call('v3/maintenance/status', {}, { member });
        const [size, quota] = await amounts(fact(card, 'Database'));
        return (
          ((await fact(page, 'Leader').innerText()) === `m${member + 1}`) ===
            (status.leader === status.header.member_id) &&
          (await fact(card, 'Term').innerText()) === number(status.raftTerm) &&
          (await fact(card, 'Applied index').innerText()) === `${number(status.raftAppliedIndex)} · lag 0` &&
          isNear(size, status.dbSize, 0.05) &&
          isNear(quota, status.dbSizeQuota, 0.05)
        );
      });
      const [median, longest] = await amounts(fact(card, 'Median fsync'));
      assert.ok(median <= longest);
      const uptimeMs = (await amounts(fact(card, 'Uptime'))).reduce((sum, ms) => sum + ms);
      assert.ok(uptimeMs > runMs - 2000, 'the members have started before this script');
      await shows(card, 'Version', /\d+\.\d+\.\d+.*/.source);
    }
    // On a busy machine, the disks may really be slow.
    await until(async () =>
      (await verdict(page).innerText()).startsWith((await call('console/api/cluster')).verdict.title),
    );
  },

  async 'a known load appears in the calls of its client, the charts and the digest'() {
    const begun = Date.now();
    const sum = async (field) => {
      const { members, step_ms } = await call('console/api/charts');
      const { samples } = members.find(({ name }) => name === 'm3');
      const since = samples.filter(({ at_ms }) => at_ms > begun - 2 * step_ms);
      const seconds = (at) => (at ? since[at].at_ms - since[at - 1].at_ms : step_ms) / 1000;
      return since.reduce((sum, sample, at) => sum + sample[field] * seconds(at), 0);
    };
    const connections = [0, 1, 2].map(() =>
      connect(`http://${settings.members[2]}`, { localAddress: '127.0.0.37' }),
    );
    try {
      for (let at = 0; at < 37; at++) {
        const stream = connections[at % 3].request({
          ':method': 'POST',
          ':path': '/etcdserverpb.Watch/Watch',
          'content-type': 'application/grpc',
        });
        stream.on('error', () => {}).write(WATCH);
        await once(stream, 'data');
      }
      const { digest_entries } = await call('console/api/session');
      const { raftAppliedIndex } = await call('v3/maintenance/status');
      const repeat = (path, times) =>
        Promise.all(
          Array.from({ length: times }, () => call(path, { key: base64('/figures/load') }, { member: 2 })),
        );
      for (let done = 0; done < digest_entries; done += 64) {
        await repeat('v3/kv/put', 64);
        await repeat('v3/kv/range', 16);
      }
      const page = await open('requests', { member: 2 });
      await page.getByRole('row', { name: '127.0.0.37 3 37', exact: true }).waitFor();
      // A step takes longer on a busy machine, so the area below a rate is not exact.
      await until(async () => isNear(await sum('writes_per_s'), digest_entries, 0.5));
      await until(async () => isNear(await sum('reads_per_s'), digest_entries / 4, 0.5));
      await go(page, 'cluster');
      await sees(chart(page, 'Watchers'), /m3 37$/);
      for (const name of ['Write latency', 'Read latency', 'Disk', 'Network']) {
        await chart(page, name).locator('path.series-2[d^=M]').first().waitFor({ state: 'attached' });
      }
      await until(async () => {
        const { dbSize } = await call('v3/maintenance/status', {}, { member: 2 });
        const [, residentKib] = /VmRSS:\s*(\d+)/.exec(
          readFileSync(`/proc/${settings.pids[2]}/status`, 'utf8'),
        );
        const latest = async (name) => (await amounts(chart(page, name).getByRole('listitem').nth(2)))[0];
        return (
          isNear(await latest('Database'), dbSize, 0.05) &&
          isNear(await latest('Memory'), residentKib * 1024, 0.2)
        );
      });
      await until(async () => {
        const [, index] = /agrees · at index (.+)/.exec(await fact(page, 'Digest').last().innerText());
        return Number(index.replaceAll(',', '')) > raftAppliedIndex;
      });
      await inspect(page, 'cluster');
      if (settings.screenshots) await inspect(page, 'healthy', { fullPage: true });
    } finally {
      connections.forEach((connection) => connection.destroy());
    }
  },

  async 'the rates of a busy prefix match the size of its puts'() {
    const page = await open('top?by=written&all=1');
    const row = page.getByRole('row', { name: '/figures/busy/' });
    await until(async () => {
      await put('/figures/busy/key', 'x'.repeat(10 << 10));
      const [, requests] = /%\s+([\d.]+)\/s/.exec(await row.innerText());
      const [written, read] = await amounts(row);
      return isNear(written / requests, 10 << 10, 0.25) && read === 0;
    });
  },

  async 'folders, keys, leases and queues show the figures of known data'() {
    await putAll([1, 2, 3, 4].map((at) => [`/figures/sized/${at}`, randomBytes(100 << 10)]));
    const { ID } = await call('v3/lease/grant', { TTL: 9000 });
    const revisions = [];
    for (const name of 'abcdeaa')
      revisions.push(number((await put(`/figures/leased/${name}`, 'x'.repeat(1536), ID)).header.revision));
    const page = await open('keys?prefix=/figures/sized/');
    await sees(page, `4 keys, 400 KiB, at revision ${revisions[6]}.`);
    assert.deepEqual(await amounts(page.locator('.tree')), Array(4).fill(100 << 10));

    await go(page, 'key?key=/figures/leased/a');
    for (const [name, text] of Object.entries({
      Size: '1.5 KiB',
      Version: 3,
      'Created at revision': revisions[0],
      'Changed at revision': revisions[6],
      Lease: BigInt(ID).toString(16).padStart(16, '0'),
      'Time left': '2 h (2.|30) min',
    })) {
      await shows(page, name, text);
    }
    await page.getByRole('row', { name: new RegExp(`^${revisions[5]}\\b.*version 2`) }).waitFor();
    await go(page, `watch?prefix=/figures/leased/e&from=${revisions[0].replaceAll(',', '')}`);
    await page.getByRole('row', { name: ` ${revisions[4]} put /figures/leased/e` }).waitFor();
    await go(page, 'leases');
    await page.getByRole('row', { name: /2 h (2.|30) min of 2 h 30 min.*and 2 more/ }).waitFor();
    await call('v3/lease/revoke', { ID });

    await once(quorate('queue', 'push', 'figures', 'urgent', '--priority', '7'), 'exit');
    await go(page, 'queues');
    await page.getByRole('row', { name: 'urgent 7 waits' }).waitFor();

    const body = new URLSearchParams({ value: 'héllo', ttl: 9000 });
    const { node } = await (
      await fetch(`http://${settings.members[0]}/v2/keys/figure`, { method: 'PUT', body })
    ).json();
    await go(page, 'v2?path=figure');
    await shows(page, 'Size', '6 B');
    await shows(page, 'Changed at index', number(node.modifiedIndex));
    await shows(page, 'Time left', '2 h (2.|30) min');
  },
};
