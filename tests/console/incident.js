// The claim about a cluster in an incident, which tests/external/incidents.rs has staged.

import { inspect, logIn, open, sees, verdict } from './browser.js';
import { settings } from './members.js';

export const claims = {
  async 'the first page names the cause and the next step'() {
    const { kind, words, login } = settings.incident;
    const page = await open('');
    if (login) await logIn(page, ...login);
    const cause = words.reduce(
      (found, word) => found.filter({ hasText: word.replaceAll('`', '') }),
      page.locator('.cause'),
    );
    await sees(verdict(page).locator('.callout:is(.warn, .bad)', { has: cause }), /Next step: \S/);
    await page.getByRole('figure', { name: 'Writes' }).waitFor();
    if (kind === 'slow_disk') {
      // Each fsync of m1 takes at least 400 ms.
      const slow = /([4-9]\d\d ms|[\d.]+ s)/.source;
      await sees(page.getByRole('region', { name: 'Member m1' }), new RegExp(`^${slow} · longest ${slow}$`));
    }
    if (settings.screenshots) await inspect(page, `incident-${kind}`, { fullPage: true });
  },
};
