// Claims about pages that stay open while their member restarts without a quorum.

import assert from 'node:assert/strict';
import { open, press, sees } from './browser.js';
import { order, put, until } from './members.js';

export const claims = {
  async 'a watch continues at its last revision, and a draft stays'() {
    const [watch, key] = [await open('watch?prefix=/restart/'), await open('key?key=/restart/draft')];
    await press(key, 'Create');
    await key.getByRole('textbox').fill('my text');
    await sees(watch, /^live$/);
    await put('/restart/before', '');
    await sees(watch, '/restart/before');
    for (const member of [1, 2, 0]) await order('kill', member);
    await order('start', 0);
    for (const page of [watch, key]) await sees(page, 'This page needs a leader');
    // The page must not see the leader before the next change.
    await watch.route('**/api/session', (route) => route.abort());
    for (const member of [1, 2]) await order('start', member);
    await until(() => put('/restart/missed', ''));
    await watch.unroute('**/api/session');
    for (const name of ['/restart/missed', '/restart/before']) await sees(watch, name);
    assert.equal(await key.getByRole('textbox').inputValue(), 'my text');
  },
};
