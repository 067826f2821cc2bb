// Claims about the drawing of charts, from samples that the test supplies.

import assert from 'node:assert/strict';
import { go, inspect, open, press, sees } from './browser.js';
import { call, settings } from './members.js';

const NOW_MS = Date.UTC(2026, 0, 1, 12);

/** m1 has had a peak in the middle of the period, while m2 was down. */
function response({ span_s }, isDead) {
  const step_ms = span_s > 300 ? 60_000 : 2000;
  const steps = (span_s * 1000) / step_ms;
  const samples = (member) =>
    Array.from({ length: steps + 1 }, (_, at) => {
      const isMiddle = Math.abs(at - steps / 2) < 5;
      return member === 2 && isMiddle
        ? []
        : {
            at_ms: NOW_MS - (steps - at) * step_ms,
            writes_per_s: isMiddle && member === 1 ? 1400 : 100 * member,
            reads_per_s: 20,
            rejected_per_s: 0.5,
            write_ms: 1500,
            read_ms: null,
            fsync_ms: 0.04,
            round_trip_ms: 12,
            db_bytes: 3 << 20,
            memory_bytes: 1 << 30,
            watchers: 37,
          };
    }).flat();
  const members = [3, 1, 2].map((member) => {
    const error = isDead && member === 3 ? 'connection refused' : null;
    return { name: `m${member}`, error, samples: error ? [] : samples(member) };
  });
  return { now_ms: NOW_MS, step_ms, members };
}

export const claims = {
  async 'charts have units, gaps, values at the cursor and a choice of the period'() {
    const { members } = await call('console/api/session');
    const page = await open('leases');
    let isDead = false;
    await page.route('**/api/charts', (route) => {
      const json = response(route.request().postDataJSON(), isDead);
      for (const member of json.members) member.id = members.find(({ name }) => name === member.name).id;
      return route.fulfill({ json });
    });
    await go(page, 'cluster');
    await sees(page, 'Members that answer');
    const chart = (name) => page.getByRole('figure', { name, exact: true });
    for (const [name, text] of Object.entries({
      Writes: 'Total 600/s',
      Reads: 'm1 20/s',
      'Write latency': 'm1 1.5 s',
      'Read latency': 'None in this period',
      Disk: 'm1 0.04 ms',
      Network: 'm1 12 ms',
      Database: 'm1 3 MiB',
      Memory: 'm1 1 GiB',
      Watchers: 'Total 111',
      Rejections: 'Total 1.5/s',
    })) {
      await sees(chart(name), text);
    }
    const writes = chart('Writes');
    const line = (index) => writes.locator(`path.series-${index}`).first().getAttribute('d');
    assert.deepEqual(await writes.locator('.mark').allTextContents(), ['0/s', '500/s', '1,000/s', '1,500/s']);
    assert.match(await line(0), /^M0,93.3 [^M]* 50,6.7 [^M]* 100,93.3$/);
    assert.match(await line(1), /^M0,[^M]* 46.67,86.7M53.33,[^M]*$/);

    await writes.getByRole('img').hover();
    for (const text of ['m1 1,400/s', 'm2 –', 'Total 1,700/s']) await sees(writes, text);
    await sees(chart('Watchers'), 'Total 74');
    await page.mouse.move(0, 0);
    await writes.getByRole('img').press('ArrowLeft');
    await sees(writes, /:58$/);

    await press(page, '6 h');
    await sees(page, 'One point for every 1 min');
    assert.match(page.url(), /span=6h$/);
    const before = await line(2);
    isDead = true;
    await press(page, '6 h');
    for (const text of ['m3 no answer', 'Total 300/s']) await sees(writes, text);
    assert.equal(await line(2), before);
    if (settings.screenshots) await inspect(page, 'charts', { fullPage: true });
  },
};
