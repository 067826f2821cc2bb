// The first claim for a cluster with TLS and JSON web tokens.

import assert from 'node:assert/strict';
import { open, sees } from './browser.js';
import { fill } from './data.js';

export const claims = {
  async 'the page sends a JSON web token over HTTP/2'() {
    await fill();
    const page = await open('cluster');
    await sees(page, /^3 of 3$/);
    const request = await page.waitForRequest('**/api/cluster');
    assert.match(request.headers().authorization, /^[\w-]+\.[\w-]+\.[\w-]+$/);
    assert.equal(await page.evaluate(() => performance.getEntries()[0].nextHopProtocol), 'h2');
  },
};
