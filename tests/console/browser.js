// The system's Chromium or Firefox. Each page fails its claim if a script throws, if the browser enforces the content
// security policy against it, or if it sends a request to another host.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { userInfo } from 'node:os';
import axe from 'axe-core';
import { chromium } from 'playwright-core';
// From 1.65 on, Playwright needs `emulation.setMediaFeaturesOverride`, which Firefox 153 lacks.
import { firefox } from 'playwright-for-firefox';
import { LIMIT_MS, settings } from './members.js';

const SCREENS = { desktop: { width: 1360, height: 800 }, phone: { width: 380, height: 760 } };
/** A zone where it is about noon now. At midnight, the console would add a date to the times that it shows. */
const HOURS_PAST_NOON = new Date().getUTCHours() - 12;
/** Firefox rejects `Etc/GMT+0`. */
const timezoneId = HOURS_PAST_NOON ? `Etc/GMT${HOURS_PAST_NOON < 0 ? '' : '+'}${HOURS_PAST_NOON}` : 'UTC';

const find = (...names) =>
  execFileSync('sh', ['-c', names.map((name) => `command -v ${name}`).join(' || ')])
    .toString()
    .trim();
/** Firefox refuses to run as root in the home of another user, as after `sudo --preserve-env`. */
const env = { ...process.env, HOME: userInfo().homedir };
/** The channel makes Playwright drive an unchanged Firefox, over WebDriver BiDi. */
export const browser = await (settings.suite === 'firefox'
  ? firefox.launch({ channel: 'moz-firefox', executablePath: find('firefox-esr', 'firefox'), env })
  : chromium.launch({ executablePath: find('chromium', 'chromium-browser') }));
const opened = [];

const originOf = (member) =>
  settings.token ? `https://${settings.secure[member]}` : `http://${settings.members[member]}`;

/**
 * Opens a page of the console, such as `keys?prefix=/app/`, in a new profile. If the suite has a token, the
 * page uses TLS, and root logs in.
 */
export async function open(path, { member = 0, origin = originOf(member) } = {}) {
  const context = await browser.newContext({
    viewport: SCREENS.desktop,
    ignoreHTTPSErrors: true,
    timezoneId,
  });
  context.setDefaultTimeout(LIMIT_MS);
  const [page, faults] = [await context.newPage(), []];
  page.on('pageerror', (error) => faults.push(error.stack));
  page.on(
    'console',
    (line) => /Content.Security.Policy|Trusted/i.test(line.text()) && faults.push(line.text()),
  );
  page.on('request', (request) => new URL(request.url()).origin === origin || faults.push(request.url()));
  opened.push({ page, faults });
  await page.goto(`${origin}/#/${path}`);
  if (settings.token) {
    await logIn(page, 'root', settings.password);
    await sees(page, 'Log out');
  }
  return page;
}

/** The start of what each open page shows. */
export const describePages = () =>
  Promise.all(
    opened.map(async ({ page }) => {
      const text = await page.locator('main').innerText().catch(String);
      return `${page.url()} ${JSON.stringify(text)}`.replace(/(.{1,2})\1{20,}/g, '$1…').slice(0, 4000);
    }),
  );

export async function closePages() {
  const all = opened.splice(0);
  for (const { page } of all) await page.context().close();
  assert.deepEqual(
    all.flatMap(({ faults }) => faults),
    [],
  );
}

export const go = (page, path) =>
  page.evaluate((path) => {
    location.hash = `#/${path}`;
  }, path);
export const sees = (place, text) => place.getByText(text).filter({ visible: true }).first().waitFor();
export const press = (place, name) => place.getByRole('button', { name, exact: true }).first().click();
export const follow = (place, name) => place.getByRole('link', { name, exact: true }).first().click();
export const dialog = (page) => page.getByRole('dialog').last();

export const verdict = (page) => page.getByRole('region', { name: 'Verdict' });

export async function logIn(page, name, password = `${name}'s`) {
  await dialog(page).getByLabel('User').fill(name);
  await dialog(page).getByLabel('Password').fill(password);
  await press(dialog(page), 'Log in');
}

/**
 * Checks the page as it is now with axe-core, and that it fits a phone. Saves pictures if they are wanted.
 */
export async function inspect(page, name, { fullPage = false } = {}) {
  if (!(await page.evaluate(() => 'axe' in window))) await page.evaluate(axe.source);
  const checked = [
    ['light', 'desktop'],
    ['dark', 'phone'],
  ];
  const pictured = settings.screenshots
    ? [
        ['light', 'phone'],
        ['dark', 'desktop'],
      ]
    : [];
  for (const [colorScheme, screen] of [...checked, ...pictured]) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(SCREENS[screen]);
    const { violations } = await page.evaluate(() =>
      axe.run({ resultTypes: ['violations'], preload: false }),
    );
    if (settings.screenshots) {
      await page.screenshot({
        path: `${settings.screenshots}/${name}-${colorScheme}-${screen}.png`,
        fullPage,
      });
    }
    const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
    const found = serious.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
    assert.deepEqual(found, [], `${name}, ${colorScheme}, ${screen}: ${found}`);
    const width = await page.evaluate(() => document.documentElement.scrollWidth);
    assert.ok(width <= SCREENS[screen].width, `${name} is ${width} pixels wide on a ${screen}`);
  }
  await page.setViewportSize(SCREENS.desktop);
}
